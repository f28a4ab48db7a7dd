/** @import {Line, Rating} from "../api/types.js" */
import { call, list } from "../api/client.js";
import { box, empty, h, hint, title } from "../ui/dom.js";
import { date, money } from "../ui/format.js";
import { pager, table } from "../ui/lists.js";

/** @type {import("../ui/router.js").View} */
export async function sales(query) {
  const { entries, cursor } = await list("sales", { cursor: query.cursor, limit: "50" });
  /** @type {Rating} */
  const rating = await call("GET", "/rating");
  const figures = Object.entries({
    "Units sold": rating.items_sold,
    Likes: rating.thumbs_up,
    Dislikes: rating.thumbs_down,
  });
  return [
    title("Sales"),
    box(
      "fields",
      ...figures.map(([label, value]) =>
        box("card", hint(label), box("figure", value.toLocaleString("en-US"))),
      ),
    ),
    entries.length
      ? box("card", table(["Item", "Buyer", "Date", "Order", "Units", "Amount"], entries.map(row), 2))
      : empty("No sales yet"),
    pager(cursor),
  ];
}

/** @param {Line & {purchase_id: string, at: string, buyer_name: string}} sale */
const row = (sale) => [
  h("strong", {}, sale.name),
  sale.buyer_name,
  date(sale.at),
  sale.purchase_id.slice(0, 8),
  String(sale.quantity),
  money(sale.price, sale.quantity),
];
