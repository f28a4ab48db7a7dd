/** @import {Item} from "../api/types.js" */
import { list } from "../api/client.js";
import { codeOf } from "../api/problem.js";
import { box, empty, h, hint, title } from "../ui/dom.js";
import { button, field, form, select, submit } from "../ui/form.js";
import { capitalized, money, stock } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { alertBox, explain } from "../ui/messages.js";
import { go } from "../ui/router.js";
import { count, price } from "../ui/typed.js";
import { addToCart } from "./cart.js";
import { itemLink, monogram } from "./parts.js";

/** @type {import("../ui/router.js").View} */
export async function search(query) {
  const top = [title("Browse"), filters(query)];
  try {
    const { entries, cursor } = await list("items", { ...query, limit: "24" });
    const advice = Object.keys(query).length ? "Try fewer words or filters." : "Nothing is on sale yet.";
    return [
      ...top,
      entries.length ? box("tiles", ...entries.map(tile)) : empty("No items found", hint(advice)),
      pager(cursor),
    ];
  } catch (error) {
    if (codeOf(error) !== "invalid_field") throw error;
    return [...top, alertBox(explain(error).replaceAll("_", " "))];
  }
}

/** @param {Record<string, string>} query */
function filters(query) {
  /** @type {typeof field} */
  const filter = (label, name, properties) =>
    field(label, name, {
      id: name,
      required: false,
      value: query[name] ?? "",
      placeholder: "Any",
      ...properties,
    });
  return form(
    (values) =>
      go("", {
        ...values,
        q: values.q.trim(),
        category: values.category.trim() && String(count(values, "category")),
        min_price: values.min_price.trim() && price(values, "min_price"),
        max_price: values.max_price.trim() && price(values, "max_price"),
      }),
    box(
      "filters",
      filter("Search", "q", { type: "search", maxLength: 128, placeholder: "Name or keyword" }),
      filter("Category", "category", { inputMode: "numeric" }),
      select("Condition", "condition", { "": "Any", new: "New", used: "Used" }, query.condition),
      filter("Min price", "min_price", { inputMode: "decimal" }),
      filter("Max price", "max_price", { inputMode: "decimal" }),
      submit("Search"),
    ),
  );
}

/** @param {Item} item */
function tile(item) {
  return h(
    "article",
    { className: "card" },
    monogram(item),
    itemLink(item),
    hint(`${capitalized(item.condition)} · ${stock(item.quantity)}`),
    box(
      "row spread tight",
      h("strong", {}, money(item.price)),
      button("Add to cart", () => addToCart(item, 1), { ariaLabel: `Add to cart: ${item.name}` }),
    ),
  );
}
