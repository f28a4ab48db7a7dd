// Shows what an import will do: each change with its old and new value, and each new item.

/** @import {Step, Update} from "./upload.js" */
import { box, h } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { capitalized, money, nameOf } from "../ui/format.js";
import { table } from "../ui/lists.js";

const PAGE_ROWS = 100;
/** @type {Record<string, string>} */
const FIELDS = { sku: "SKU", image_url: "Picture", category_name: "Category" };

/** @param {Step[]} steps */
export const additions = (steps) =>
  paged("New items", steps, (page) => {
    const rows = page.map(({ item }) => [
      nameOf(item),
      item.sku,
      item.category_name ?? String(item.category),
      capitalized(item.condition),
      money(item.price),
      String(item.quantity),
    ]);
    return table(["Item", "SKU", "Category", "Condition", "Price", "Quantity"], rows, 2);
  });

/** @param {Update[]} updates */
export const changes = (updates) =>
  paged("Changed items", updates, (page) =>
    table(["Item", "Field", "Old", "New"], page.flatMap(differences)),
  );

/** @param {Update} update */
function differences({ item_id, label, remove, old, new: edit, stock }) {
  const rows = Object.entries(edit ?? {}).map(([field, value]) => [
    FIELDS[field] ?? capitalized(field),
    shown(field, old?.[field]),
    shown(field, value),
  ]);
  const once = stock?.idempotency_key ? ", unless this export has changed it already" : "";
  if (stock) rows.push(["Stock", String(stock.old), `${stock.new}${once}`]);
  if (remove) rows.push(["Status", "On sale", "Removed for good"]);
  return rows.map((cells) => [`${label} (${item_id})`, ...cells]);
}

/** @type {(field: string, value?: string | string[]) => HTMLElement} */
function shown(field, value = "") {
  const text = Array.isArray(value) ? value.join(", ") : field === "price" ? money(value) : value;
  return h("span", { className: text ? "text" : "muted" }, text || "None");
}

/**
 * Only one page is in the document, so that a long plan stays quick.
 * @template T
 * @param {string} name
 * @param {T[]} entries
 * @param {(page: T[]) => HTMLElement} render
 */
function paged(name, entries, render) {
  if (!entries.length) return null;
  const pages = Array.from({ length: Math.ceil(entries.length / PAGE_ROWS) }, (_, at) =>
    h(
      "option",
      {},
      `${at * PAGE_ROWS + 1}–${Math.min((at + 1) * PAGE_ROWS, entries.length)} of ${entries.length}`,
    ),
  );
  const [body, picker] = [box(""), h("select", { ariaLabel: `Page of ${name.toLowerCase()}` }, ...pages)];
  const turn = (by = 0) => {
    const at = Math.max(0, Math.min(picker.selectedIndex + by, pages.length - 1));
    picker.selectedIndex = at;
    body.replaceChildren(render(entries.slice(at * PAGE_ROWS, (at + 1) * PAGE_ROWS)));
  };
  picker.onchange = () => turn();
  turn();
  const pager =
    pages.length > 1 &&
    box(
      "row",
      button("Previous", () => turn(-1)),
      box("", picker),
      button("Next", () => turn(1)),
    );
  return h("section", { className: "stack", ariaLabel: name }, h("strong", {}, name), pager, body);
}
