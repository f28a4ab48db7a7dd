/** @import {Purchase} from "../api/types.js" */
import { list } from "../api/client.js";
import { box, empty, h, hint, link, title } from "../ui/dom.js";
import { date, money } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { feedback, itemLink, monogram, totalRow } from "./parts.js";

/** @type {import("../ui/router.js").View} */
export async function orders(query) {
  /** @type {{entries: Purchase[], cursor: string}} */
  const { entries, cursor } = await list("purchases", { cursor: query.cursor });
  const placed = entries.find(({ purchase_id }) => purchase_id === query.placed);
  return [
    title("Orders"),
    placed && h("p", { className: "success", role: "status" }, `Thank you! You paid ${money(placed.total)}.`),
    !entries.length && empty("No orders yet", link("#/", "Browse items", "button")),
    ...entries.map(order),
    pager(cursor),
  ];
}

/** @param {Purchase} purchase */
function order({ purchase_id, at, lines, total }) {
  const rows = lines.map((line) =>
    box(
      "row line",
      monogram(line),
      box("grow", itemLink(line), hint(`${line.quantity} × ${money(line.price)}`)),
      feedback(line, purchase_id),
      h("strong", { className: "number" }, money(line.price, line.quantity)),
    ),
  );
  const heading = box("row spread tight", h("h2", {}, date(at)), hint(`Order ${purchase_id.slice(0, 8)}`));
  return h("article", { className: "card stack" }, heading, ...rows, totalRow(total));
}
