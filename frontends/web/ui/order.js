// The parts of an order that buyers and sellers both see.

/** @import {Address, Order, OrderLine} from "../api/types.js" */
import { call } from "../api/client.js";
import { codeOf } from "../api/problem.js";
import { box, h, hint } from "./dom.js";
import { capitalized, date, money } from "./format.js";
import { explain } from "./messages.js";

/** @param {Order} order */
export const orderHeading = ({ purchase_id, at }) =>
  box(
    "row spread tight",
    h("h2", {}, date(at)),
    h("p", { className: "muted" }, "Order ", h("span", { className: "id" }, purchase_id)),
  );

/** @param {OrderLine} line */
export const lineFacts = ({ quantity, price, sku, item_id }) =>
  hint(`${quantity} × ${money(price)} · ${sku ? `SKU ${sku}` : `Item ${item_id}`}`);

/** @param {OrderLine} line */
export const lineStatus = ({ status = "paid", tracking, refund_pending }) =>
  box(
    "row tight status",
    h("span", { className: `tag ${status}` }, capitalized(status)),
    refund_pending && hint("Refund in progress"),
    tracking && hint(`Tracking: ${tracking}`),
  );

/** @param {Address} address */
export function shipTo({ name, street, postal_code, city, region, country, contact }) {
  const lines = [name, street, [postal_code, city].join(" ").trim(), region, country, contact];
  return box("", hint("Ship to"), h("address", { className: "text" }, lines.filter(Boolean).join("\n")));
}

/**
 * Cancels, ships, corrects or refunds a line. Resolves with `confirmation`, or with why the line no longer allows it.
 * @type {(path: string, content: object, confirmation: string, method?: "POST" | "PATCH") => Promise<string>}
 */
export async function changeLine(path, content, confirmation, method = "POST") {
  try {
    await call(method, path, content);
    return confirmation;
  } catch (error) {
    if (codeOf(error) !== "status_conflict") throw error;
    return explain(error);
  }
}
