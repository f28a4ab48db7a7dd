/** @import {Item} from "../api/types.js" */
import { call, list } from "../api/client.js";
import { codeOf } from "../api/problem.js";
import { box, empty, h, hint, link, title } from "../ui/dom.js";
import { button, field, form, submit } from "../ui/form.js";
import { capitalized, money, nameOf, rating, stock } from "../ui/format.js";
import { pager, table } from "../ui/lists.js";
import { alertBox, explain } from "../ui/messages.js";
import { picture } from "../ui/picture.js";
import { go } from "../ui/router.js";
import { changeStock, editItem, newItem, removeItem } from "./dialogs.js";

/** @type {import("../ui/router.js").View} */
export async function items({ q = "", cursor: from = "" }, left) {
  const heading = title("Items", button("New item", newItem, { id: "new", className: "primary" }));
  try {
    const { entries, cursor } = await find(q, from, left);
    if (!entries.length && !q && !from) return [heading, noItems()];
    return [
      heading,
      searchBox(q),
      entries.length
        ? box("card", table(["Item", "Feedback", "Price", "Stock", "Actions"], entries.map(row), 3))
        : empty(from ? "No more items" : "No items found"),
      pager(cursor),
    ];
  } catch (error) {
    if (codeOf(error) !== "invalid_field") throw error;
    return [heading, searchBox(q), alertBox(explain(error, "Search"))];
  }
}

/**
 * The next page that has items. The item whose id is `q` comes first.
 * @type {(q: string, from: string, left: AbortSignal) => Promise<{entries: Item[], cursor: string}>}
 */
async function find(q, from, left) {
  const entries = from ? [] : await withId(q);
  let cursor = from;
  do {
    /** @type {{entries: Item[], cursor: string}} */
    const page = await list("items", { q, cursor, limit: "50" });
    entries.push(...page.entries.filter(({ item_id }) => item_id !== q));
    cursor = page.cursor;
  } while (cursor && !entries.length && !left.aborted);
  return { entries, cursor };
}

/** @type {(text: string) => Promise<Item[]>} */
async function withId(text) {
  // A SKU may look like an id, with numbers that no id has.
  if (!/^(0|[1-9]\d{0,8})-[1-9]\d{0,8}$/.test(text)) return [];
  try {
    return [await call("GET", `/items/${text}`)];
  } catch (error) {
    if (["item_not_found", "not_owner", "invalid_field"].includes(codeOf(error))) return [];
    throw error;
  }
}

/** @param {string} value */
function searchBox(value) {
  const input = field("Search", "q", {
    id: "q",
    type: "search",
    value,
    required: false,
    maxLength: 128,
    placeholder: "Name, tag, SKU or id",
  });
  return form(({ q }) => go("", { q: q.trim() }), box("search", input, submit("Search")));
}

const noItems = () =>
  empty(
    "No items yet",
    hint("List your first item, or bring them all at once."),
    link("#/import", "Import a spreadsheet", "button"),
  );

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
