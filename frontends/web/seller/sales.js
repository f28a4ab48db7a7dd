/** @import {Rating, Sale} from "../api/types.js" */
import { call, list } from "../api/client.js";
import { ask } from "../ui/dialog.js";
import { box, empty, h, hint, title } from "../ui/dom.js";
import { button, checkbox, field } from "../ui/form.js";
import { money, nameOf, plural } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { changeLine, lineStatus, orderHeading, shipTo } from "../ui/order.js";
import { picture } from "../ui/picture.js";
import { href } from "../ui/router.js";

const FILTERS = { "": "All", paid: "To ship" };

/** @type {import("../ui/router.js").View} */
export async function sales({ cursor: from, status = "" }) {
  /** @type {[{entries: Sale[], cursor: string}, Rating]} */
  const [{ entries, cursor }, rating] = await Promise.all([
    list("sales", { cursor: from, status, limit: "50" }),
    call("GET", "/rating"),
  ]);
  const figures = Object.entries({
    "Units sold": rating.items_sold,
    Likes: rating.thumbs_up,
    Dislikes: rating.thumbs_down,
  });
  const filters = Object.entries(FILTERS).map(([value, text]) =>
    h("a", { href: href("sales", { status: value }), ariaCurrent: value === status ? "true" : null }, text),
  );
  const ids = [...new Set(entries.map(({ purchase_id }) => purchase_id))];
  return [
    title("Sales", box("segments", ...filters)),
    box(
      "fields",
      ...figures.map(([label, value]) =>
        box("card", hint(label), box("figure", value.toLocaleString("en-US"))),
      ),
    ),
    !entries.length && !cursor && empty(status ? "Nothing to ship" : "No sales yet"),
    ...ids.map((id) => order(entries.filter(({ purchase_id }) => purchase_id === id))),
    pager(cursor),
  ];
}

/** @param {Sale[]} sales of one purchase */
function order(sales) {
  const [{ buyer_name, ship_to }] = sales;
  const recipient = box(
    "stack",
    box("", hint("Buyer"), buyer_name),
    ship_to ? shipTo(ship_to) : hint("No delivery address"),
  );
  return h(
    "article",
    { className: "card stack" },
    orderHeading(sales[0]),
    box("order", box("stack", ...sales.map(row)), recipient),
  );
}

/** @param {Sale} sale */
function row(sale) {
  const { status, quantity, price, sku, item_id } = sale;
  /** @type {(text: string, open: (sale: Sale) => void, className?: string) => HTMLElement} */
  const action = (text, open, className = "") =>
    button(text, () => open(sale), { className, ariaLabel: `${text} ${nameOf(sale)}` });
  const facts = `${quantity} × ${money(price)} · ${sku ? `SKU ${sku}` : `Item ${item_id}`}`;
  return box(
    "row line",
    picture(sale),
    box("grow", h("strong", {}, nameOf(sale)), hint(facts), lineStatus(sale)),
    box(
      "row tight",
      status === "paid" && action("Ship", ship, "primary"),
      (status === "paid" || status === "shipped") && action("Refund", refund),
    ),
    h("strong", { className: "number" }, money(price, quantity)),
  );
}

/** @param {Sale} sale */
const pathOf = ({ purchase_id, item_id }) => `/sales/${purchase_id}/${item_id}`;

/** @param {Sale} sale */
function ship(sale) {
  const fields = [
    h("p", {}, `${sale.quantity} × ${nameOf(sale)}`),
    sale.ship_to && shipTo(sale.ship_to),
    field("Tracking", "tracking", { required: false, placeholder: "Optional: carrier and number" }),
  ];
  ask("Ship this item", "Mark as shipped", fields, ({ tracking }) =>
    changeLine(
      `${pathOf(sale)}/ship`,
      { tracking: tracking.trim() || undefined },
      `Shipped ${nameOf(sale)}.`,
    ),
  );
}

/** @param {Sale} sale */
function refund(sale) {
  const amount = money(sale.price, sale.quantity);
  const fields = [
    h("p", {}, `${sale.buyer_name} gets ${amount} back for ${nameOf(sale)}. This can't be undone.`),
    checkbox(`Put ${plural(sale.quantity, "unit")} back on sale`, "restock", {
      checked: sale.status === "paid",
    }),
  ];
  ask("Refund this item?", `Refund ${amount}`, fields, ({ restock }) =>
    changeLine(`${pathOf(sale)}/refund`, { restock: Boolean(restock) }, `Refunded ${nameOf(sale)}.`),
  );
}
