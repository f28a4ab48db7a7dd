/** @import {Item} from "../api/types.js" */
import { list } from "../api/client.js";
import { box, empty, h, hint, link, title } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { capitalized, money, nameOf, rating, stock } from "../ui/format.js";
import { pager, table } from "../ui/lists.js";
import { picture } from "../ui/picture.js";
import { changeStock, editItem, newItem, removeItem } from "./dialogs.js";

/** @type {import("../ui/router.js").View} */
export async function items(query) {
  const { entries, cursor } = await list("items", { cursor: query.cursor, limit: "50" });
  return [
    title("Items", button("New item", newItem, { id: "new", className: "primary" })),
    entries.length
      ? box("card", table(["Item", "Feedback", "Price", "Stock", "Actions"], entries.map(row), 3))
      : empty(
          "No items yet",
          hint("List your first item, or bring them all at once."),
          link("#/import", "Import a spreadsheet", "button"),
        ),
    pager(cursor),
  ];
}

/** @param {Item} item */
function row(item) {
  const actions = Object.entries({ Edit: editItem, Stock: changeStock, Remove: removeItem }).map(
    ([text, open]) =>
      button(text, () => open(item), { id: `${text}-${item.item_id}`, ariaLabel: `${text} ${nameOf(item)}` }),
  );
  const facts = [
    item.item_id,
    item.sku,
    item.category_name ?? item.keywords.join(", "),
    capitalized(item.condition),
  ].filter(Boolean);
  return [
    box("row line", picture(item), box("grow", h("strong", {}, nameOf(item)), hint(facts.join(" · ")))),
    hint(rating(item)),
    money(item.price),
    box(item.quantity ? "" : "danger", stock(item.quantity)),
    box("row tight", ...actions),
  ];
}
