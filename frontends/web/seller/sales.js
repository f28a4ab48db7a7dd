/** @import {Rating, Sale} from "../api/types.js" */
import { call, list } from "../api/client.js";
import { followEvents } from "../api/events.js";
import { codeOf } from "../api/problem.js";
import { ask } from "../ui/dialog.js";
import { box, empty, h, hint, title } from "../ui/dom.js";
import { button, checkbox, field } from "../ui/form.js";
import { money, nameOf, plural } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { LiveList } from "../ui/live.js";
import { changeLine, lineFacts, lineStatus, orderHeading, shipTo } from "../ui/order.js";
import { picture } from "../ui/picture.js";
import { href } from "../ui/router.js";

const FILTERS = { "": "All", paid: "To ship" };
const PAGE_LINES = 50;
const PAGE_LINES_MAX = 100;

/** @typedef {{entries: Sale[], cursor: string}} Page */

/** @type {import("../ui/router.js").View} */
export async function sales({ cursor = "", status = "" }, left) {
  /** @type {(limit: number) => Promise<[Page, Rating]>} */
  const read = (limit) =>
    Promise.all([list("sales", { cursor, status, limit: String(limit) }), call("GET", "/rating")]);
  const content = new LiveList();
  const news = h("p", { className: "spoken", role: "status" });
  let limit = PAGE_LINES;
  content.show(parts(...(await read(limit)), status));

  followEvents(async (events, stopped) => {
    const paid = events.filter(({ type }) => type === "sale.paid");
    // The first page grows, so that new lines do not push out those that the seller is reading.
    const grown = cursor ? limit : Math.min(limit + paid.length, PAGE_LINES_MAX);
    const [page, rating] = await read(grown);
    if (stopped.aborted) return "unsettled";
    limit = grown;
    const hasChanged = content.show(parts(page, rating, status));
    const orders = new Set(paid.map(({ purchase_id }) => purchase_id)).size;
    if (orders || hasChanged) news.replaceChildren(orders ? plural(orders, "new order") : "Sales updated");
    // No event tells that a refund has reached the bank.
    return page.entries.some(({ refund_pending }) => refund_pending) ? "unsettled" : "settled";
  }, left);

  const filters = Object.entries(FILTERS).map(([value, text]) =>
    h("a", { href: href("sales", { status: value }), ariaCurrent: value === status ? "true" : null }, text),
  );
  return [title("Sales", news, box("segments", ...filters)), content.element];
}

/** @type {(page: Page, rating: Rating, status: string) => import("../ui/live.js").Part[]} */
function parts({ entries, cursor }, rating, status) {
  const orders = [...new Set(entries.map(({ purchase_id }) => purchase_id))].map((key) => {
    const lines = entries.filter(({ purchase_id }) => purchase_id === key);
    return { key, state: lines, build: () => order(lines) };
  });
  const nothing = {
    key: "empty",
    state: "",
    build: () => empty(status ? "Nothing to ship" : "No sales yet"),
  };
  return [
    { key: "figures", state: rating, build: () => figures(rating) },
    ...(orders.length || cursor ? orders : [nothing]),
    { key: "pager", state: cursor, build: () => pager(cursor) },
  ];
}

/** @param {Rating} rating */
function figures({ items_sold, thumbs_up, thumbs_down }) {
  const cards = Object.entries({ "Units sold": items_sold, Likes: thumbs_up, Dislikes: thumbs_down }).map(
    ([label, value]) => box("card", hint(label), box("figure", value.toLocaleString("en-US"))),
  );
  return box("fields", ...cards);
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
  const { status, quantity, price } = sale;
  /** @type {(text: string, open: (sale: Sale) => void, className?: string) => HTMLElement} */
  const action = (text, open, className = "") =>
    button(text, () => open(sale), { className, ariaLabel: `${text} ${nameOf(sale)}` });
  return box(
    "row line",
    picture(sale),
    box("grow", h("strong", {}, nameOf(sale)), lineFacts(sale), lineStatus(sale)),
    box(
      "row tight",
      status === "paid" && action("Ship", ship, "primary"),
      status === "shipped" && action("Edit tracking", correct),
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
function correct(sale) {
  const fields = [field("Tracking", "tracking", { required: false, value: sale.tracking ?? "" })];
  ask(`Tracking of ${nameOf(sale)}`, "Save", fields, ({ tracking }) =>
    changeLine(pathOf(sale), { tracking: tracking.trim() }, "Saved the tracking.", "PATCH"),
  );
}

/** @param {Sale} sale */
async function refund(sale) {
  const listed = await call("GET", `/items/${sale.item_id}`).catch((error) => {
    if (codeOf(error) !== "item_not_found") throw error;
  });
  const amount = money(sale.price, sale.quantity);
  const fields = [
    h("p", {}, `${sale.buyer_name} gets ${amount} back for ${nameOf(sale)}. This can't be undone.`),
    listed
      ? checkbox(`Put ${plural(sale.quantity, "unit")} back on sale`, "restock", {
          checked: sale.status === "paid",
        })
      : hint("This item was removed, so nothing goes back on sale."),
  ];
  ask("Refund this item?", `Refund ${amount}`, fields, ({ restock }) =>
    changeLine(`${pathOf(sale)}/refund`, { restock: Boolean(restock) }, `Refunded ${nameOf(sale)}.`),
  );
}
