// Reads the sales, which the API lists line by line, as orders.

/**
 * @import {Sale} from "../api/types.js"
 * @typedef {{entries: Sale[], cursor: string}} Page
 * @typedef {{orders: number, units: number, isAll: boolean}} Backlog
 */
import { list } from "../api/client.js";

/** The most lines of a page, and also of an order. */
export const LINES_MAX = 100;
const BACKLOG_LINES_MAX = 1_000;

/**
 * A page of at least `limit` lines, if there are as many, that ends where an order ends.
 * @type {(query: Record<string, string>, limit: number) => Promise<Page>}
 */
export async function readOrders(query, limit) {
  /** @type {(cursor: string, limit: number) => Promise<Page>} */
  const read = (cursor, limit) => list("sales", { ...query, cursor, limit: String(limit) });
  const page = await read(query.cursor, limit);
  // A line may leave the filter between two reads, so the end is checked again after each.
  while (page.cursor) {
    const last = page.entries.at(-1)?.purchase_id;
    const ahead = await read(page.cursor, LINES_MAX);
    const missing = ahead.entries.filter(({ purchase_id }) => purchase_id === last).length;
    if (!missing) break;
    const rest = await read(page.cursor, missing);
    page.entries.push(...rest.entries);
    page.cursor = rest.cursor;
  }
  return page;
}

/** @returns {Promise<Backlog>} what is left to ship */
export async function readBacklog() {
  /** @type {Sale[]} */
  const lines = [];
  let cursor = "";
  do {
    const page = await list("sales", { status: "paid", cursor, limit: String(LINES_MAX) });
    lines.push(...page.entries);
    cursor = page.cursor;
  } while (cursor && lines.length < BACKLOG_LINES_MAX);
  const orders = new Set(lines.map(({ purchase_id }) => purchase_id)).size;
  return { orders, units: units(lines), isAll: !cursor };
}

/** @param {Sale[]} lines */
export const units = (lines) => lines.reduce((sum, { quantity }) => sum + quantity, 0);

/**
 * The purchase id in a pasted order number, whatever its prefix, case, spacing and punctuation. Empty if there is none.
 * @param {string} text
 */
export function purchaseId(text) {
  const plain = text.toLowerCase().replace(/[^\da-z]/g, "");
  const digits = plain.match(/[\da-f]{32}$/)?.[0] ?? "";
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
