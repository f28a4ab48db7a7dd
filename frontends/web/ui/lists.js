// Tables and paging.

/** @import {Child} from "./dom.js" */
import { box, h, link } from "./dom.js";
import { href, route } from "./router.js";

/**
 * On a phone each row becomes a block, whose cells carry their column's label.
 * @param {string[]} columns
 * @param {Child[][]} rows
 * @param {number} numeric how many of the last columns are right-aligned
 */
export function table(columns, rows, numeric = 0) {
  /** @type {(tag: "th" | "td") => (content: Child, index: number) => HTMLElement} */
  const cell = (tag) => (content, index) => {
    const element = h(tag, { className: index < columns.length - numeric ? "" : "number" }, content);
    element.dataset.label = columns[index];
    return element;
  };
  const head = h("thead", {}, h("tr", {}, ...columns.map(cell("th"))));
  return h("table", {}, head, h("tbody", {}, ...rows.map((row) => h("tr", {}, ...row.map(cell("td"))))));
}

/** @param {string} cursor of the next page, if there is one */
export function pager(cursor) {
  const { name, query } = route();
  return box(
    "row center",
    query.cursor && link(href(name, { ...query, cursor: "" }), "First page", "button"),
    cursor && link(href(name, { ...query, cursor }), "Next page", "button"),
  );
}
