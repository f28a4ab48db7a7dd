/**
 * @import {Rating, Sale} from "../api/types.js"
 * @import {Part} from "../ui/live.js"
 * @import {Backlog, Page} from "./orders.js"
 */
import { call } from "../api/client.js";
import { followEvents } from "../api/events.js";
import { codeOf, Problem } from "../api/problem.js";
import { ask } from "../ui/dialog.js";
import { box, empty, h, hint, link, title } from "../ui/dom.js";
import { button, checkbox, field, form, submit } from "../ui/form.js";
import { money, nameOf, plural } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { LiveList } from "../ui/live.js";
import { changeLine, lineFacts, lineStatus, orderHeading, shipTo } from "../ui/order.js";
import { picture } from "../ui/picture.js";
import { go, href } from "../ui/router.js";
import { LINES_MAX, purchaseId, readBacklog, readOrders, units } from "./orders.js";

const FILTERS = { "": "All", paid: "To ship" };
const PAGE_LINES = 50;

/** @type {import("../ui/router.js").View} */
export async function sales({ cursor = "", status = "", order: purchase_id = "" }, left) {
  const query = { cursor, status, purchase_id };
  /** @type {(limit: number) => Promise<[Page, Rating, Backlog]>} */
  const read = (limit) => Promise.all([readOrders(query, limit), call("GET", "/rating"), readBacklog()]);
  const content = new LiveList();
  const news = h("p", { className: "spoken", role: "status" });
  let limit = PAGE_LINES;
  content.show(parts(...(await read(limit)), query));

  followEvents(async (events, stopped) => {
    const paid = events.filter(({ type }) => type === "sale.paid");
    // The first page grows, so that new lines do not push out those that the seller is reading.
    const grown = cursor ? limit : Math.min(limit + paid.length, LINES_MAX);
    const [page, rating, backlog] = await read(grown);
    if (stopped.aborted) return "unsettled";
    limit = grown;
    const hasChanged = content.show(parts(page, rating, backlog, query));
    const orders = new Set(paid.map(({ purchase_id }) => purchase_id)).size;
    if (orders || hasChanged) news.replaceChildren(orders ? plural(orders, "new order") : "Sales updated");
    // No event tells that a refund has reached the bank.
    return page.entries.some(({ refund_pending }) => refund_pending) ? "unsettled" : "settled";
  }, left);

  const filters = Object.entries(FILTERS).map(([value, text]) => {
    const ariaCurrent = value === status && !purchase_id ? "true" : null;
    return h("a", { href: href("sales", { status: value }), ariaCurrent }, text);
  });
  return [title("Sales", news, box("segments", ...filters)), finder(purchase_id), content.element];
}

/** @param {string} value */
function finder(value) {
  /** @param {Record<string, string>} values */
  function find(values) {
    const order = purchaseId(values.order);
    const detail =
      "enter the whole order number, which has 32 letters and digits. The buyer finds it under Orders";
    if (!order && values.order.trim()) throw new Problem({ code: "", field: "order", detail });
    go("sales", { order });
  }
  const input = field("Order number", "order", { id: "order", type: "search", value, required: false });
  return form(find, box("search", input, submit("Find")));
}

/** @type {(page: Page, rating: Rating, backlog: Backlog, query: Record<string, string>) => Part[]} */
function parts({ entries, cursor }, rating, backlog, { status, purchase_id }) {
  const orders = [...new Set(entries.map(({ purchase_id }) => purchase_id))].map((key) => {
    const lines = entries.filter(({ purchase_id }) => purchase_id === key);
    return { key, state: lines, build: () => order(lines, status) };
  });
  const absence = purchase_id
    ? "You have no order with this number"
    : status
      ? "Nothing to ship"
      : "No sales yet";
  const nothing = { key: "empty", state: "", build: () => empty(absence) };
  return [
    { key: "figures", state: [rating, backlog], build: () => figures(rating, backlog) },
    ...(orders.length || cursor ? orders : [nothing]),
    { key: "pager", state: cursor, build: () => pager(cursor) },
  ];
}

/** @type {(rating: Rating, backlog: Backlog) => HTMLElement} */
function figures({ items_sold, thumbs_up, thumbs_down }, { orders, units, isAll }) {
  /** @type {(label: string, value: number, suffix?: string) => HTMLElement} */
  const figure = (label, value, suffix) =>
    box("card", hint(label), box("figure", value.toLocaleString("en-US"), suffix));
  return box(
    "figures",
    figure("Orders to ship", orders, isAll ? "" : "+"),
    figure("Units to ship", units, isAll ? "" : "+"),
    figure("Units sold", items_sold),
    figure("Likes", thumbs_up),
    figure("Dislikes", thumbs_down),
  );
}

/**
 * @param {Sale[]} sales of one purchase
 * @param {string} filter the status that they were chosen by, if any
 */
function order(sales, filter) {
  const [{ purchase_id, buyer_name, ship_to }] = sales;
  const recipient = box(
    "stack",
    box("", hint("Buyer"), buyer_name),
    ship_to ? shipTo(ship_to) : hint("No delivery address"),
  );
  const unshipped = units(sales.filter(({ status }) => status === "paid"));
  const extent = box(
    "row tight",
    unshipped > 0 && h("strong", {}, `${plural(unshipped, "unit")} left to ship`),
    filter && hint("Any other lines are hidden."),
    filter && link(href("sales", { order: purchase_id }), "Whole order", "muted"),
  );
  return h(
    "article",
    { className: "card stack" },
    orderHeading(sales[0]),
    box("order", box("stack", extent, ...sales.map(row)), recipient),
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
