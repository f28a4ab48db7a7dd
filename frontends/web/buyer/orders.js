/** @import {OrderLine, Purchase} from "../api/types.js" */
import { list } from "../api/client.js";
import { ask } from "../ui/dialog.js";
import { box, empty, h, link, title } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { money, nameOf } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { changeLine, lineFacts, lineStatus, orderHeading, shipTo } from "../ui/order.js";
import { picture } from "../ui/picture.js";
import { feedback, itemLink, totalRow } from "./parts.js";

/** @type {import("../ui/router.js").View} */
export async function orders(query) {
  /** @type {{entries: Purchase[], cursor: string}} */
  const { entries, cursor } = await list("purchases", { cursor: query.cursor, limit: "10" });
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
