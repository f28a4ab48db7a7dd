/** @import {Item, OrderLine, Purchase} from "../api/types.js" */
import { call, list } from "../api/client.js";
import { ask } from "../ui/dialog.js";
import { box, empty, h, link, title } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { money, nameOf } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { changeLine, lineFacts, lineStatus, orderHeading, shipTo } from "../ui/order.js";
import { picture } from "../ui/picture.js";
import { feedback, itemLink, totalRow } from "./parts.js";

const LOOKUPS_MAX = 30;

/** @type {import("../ui/router.js").View} */
export async function orders(query) {
  /** @type {{entries: Purchase[], cursor: string}} */
  const { entries, cursor } = await list("purchases", { cursor: query.cursor, limit: "10" });
  await describe(entries.flatMap(({ lines, details_recorded }) => (details_recorded ? [] : lines)));
  const placed = entries.find(({ purchase_id }) => purchase_id === query.placed);
  const isFresh = placed?.lines.every(({ status = "paid" }) => status === "paid");
  return [
    title("Orders"),
    placed &&
      isFresh &&
      h("p", { className: "success", role: "status" }, `Thank you! You paid ${money(placed.total)}.`),
    !entries.length && empty("No orders yet", link("#/", "Browse items", "button")),
    ...entries.map(order),
    pager(cursor),
  ];
}

/**
 * These lines have only names on record, so titles and pictures come from the items that are still listed.
 * @param {OrderLine[]} lines
 */
async function describe(lines) {
  const ids = [...new Set(lines.map(({ item_id }) => item_id))].slice(0, LOOKUPS_MAX);
  /** @type {(Item | undefined)[]} */
  const items = await Promise.all(ids.map((id) => call("GET", `/items/${id}`).catch(() => undefined)));
  for (const line of lines) {
    const item = items[ids.indexOf(line.item_id)];
    if (item?.name === line.name) Object.assign(line, { title: item.title, image_url: item.image_url });
  }
}

/** @param {Purchase} purchase */
function order(purchase) {
  const { purchase_id, lines, total, refunded = "0.00", ship_to } = purchase;
  const rows = lines.map((line) =>
    box(
      "row line",
      picture(line),
      box("grow", itemLink(line), lineFacts(line), lineStatus(line)),
      box(
        "row tight",
        line.status !== "cancelled" && feedback(line, purchase_id),
        line.status === "paid" &&
          button("Cancel", () => cancel(purchase_id, line), { ariaLabel: `Cancel ${nameOf(line)}` }),
      ),
      h("strong", { className: "number" }, money(line.price, line.quantity)),
    ),
  );
  const paidBack = refunded !== "0.00" && box("row spread", h("span", {}, "Paid back"), money(refunded));
  return h(
    "article",
    { className: "card stack" },
    orderHeading(purchase),
    box("order", box("stack", ...rows, totalRow(total), paidBack), ship_to && shipTo(ship_to)),
  );
}

/** @type {(purchaseId: string, line: OrderLine) => void} */
function cancel(purchaseId, line) {
  const path = `/purchases/${purchaseId}/lines/${line.item_id}/cancel`;
  const terms = `${line.quantity} × ${nameOf(line)}. You get ${money(line.price, line.quantity)} back.`;
  const action = () => changeLine(path, {}, `Cancelled ${nameOf(line)}.`);
  ask("Cancel this item?", "Cancel item", [h("p", {}, terms)], action, "Keep it");
}
