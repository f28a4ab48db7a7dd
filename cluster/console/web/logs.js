// Each group's logs side by side: a row for each node, and a column for each index.

/** @import { Cell, GroupLogs, View } from "./api.js" */
import { byId, count, fill, html } from "./dom.js";

const TITLES = { customer: "Customer database", product: "Product database", financial: "Payment ledger" };
/** The style sheet has a colour for each remainder. */
const COLOURS = 6;

/** @param {View} view */
export function renderLogs({ logs }) {
  for (const group of logs) fill(byId(`${group.role}-log`), ...rows(group));
}

/** @param {GroupLogs} group */
function rows({ role, nodes }) {
  const known = new Set(nodes.flatMap(([, cells]) => Object.keys(cells ?? {}).map(Number)));
  const indexes = [...known].sort((a, b) => a - b);
  const [position, era] = role === "customer" ? ["Slot", "epoch"] : ["Entry", "term"];
  const gap = (/** @type {number} */ at) => (at > 0 && indexes[at] > indexes[at - 1] + 1 ? "gap" : "");
  const heads = indexes.map((index, at) => html("th", gap(at), count(index)));
  const row = (/** @type {GroupLogs["nodes"][number]} */ [name, cells]) => {
    const entries = cells
      ? indexes.map((index, at) => html("td", gap(at), entry(cells[index], `${position} ${index}, ${era}`)))
      : [Object.assign(html("td", "muted", "no reply"), { colSpan: indexes.length || 1 })];
    return html("tr", "", html("th", "", name), ...entries);
  };
  return [html("tr", "muted", html("th", "", TITLES[role]), ...heads), ...nodes.map(row)];
}

/**
 * @param {Cell | undefined} cell
 * @param {string} place
 */
function entry(cell, place) {
  if (!cell) return "";
  const state = cell.committed ? "committed" : "uncommitted";
  return Object.assign(html("span", `era-${cell.term % COLOURS} ${state}`, String(cell.term)), {
    title: `${place} ${cell.term}, ${state}: ${cell.commands}`,
  });
}
