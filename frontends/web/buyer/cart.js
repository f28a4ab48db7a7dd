/** @import {Cart, Line} from "../api/types.js" */
import { call } from "../api/client.js";
import { box, card, empty, h, hint, link, title } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { money, plural } from "../ui/format.js";
import { toast } from "../ui/messages.js";
import { refresh } from "../ui/router.js";
import { itemLink, monogram, totalRow } from "./parts.js";

/** @type {(line: Line, delta: number) => Promise<void>} */
async function change({ item_id }, delta) {
  if (delta < 0) await call("DELETE", `/cart/items/${item_id}?quantity=${-delta}`);
  else await call("POST", "/cart/items", { item_id, quantity: delta });
  // Only a saved cart outlives the session. The change itself is done, so a failure must not invite a retry.
  await call("PUT", "/saved-cart", {}).catch((error) => console.warn("the cart was not saved", error));
}

/** @type {(item: Line, quantity: number) => Promise<void>} */
export async function addToCart(item, quantity) {
  await change(item, quantity);
  toast(`Added ${item.name} to your cart.`);
}

export const emptyCart = () => empty("Your cart is empty", link("#/", "Browse items", "button"));

/** @type {import("../ui/router.js").View} */
export async function cart() {
  /** @type {Cart} */
  const { lines, total } = await call("GET", "/cart");
  if (!lines.length) return [title("Cart"), emptyCart()];
  const summary = card(
    "Summary",
    hint(
      plural(
        lines.reduce((sum, line) => sum + line.quantity, 0),
        "unit",
      ),
    ),
    totalRow(total),
    lines.every((line) => line.quantity <= line.available)
      ? link("#/checkout", "Check out", "button primary")
      : hint("To check out, remove what is no longer in stock."),
  );
  return [title("Cart"), box("columns", box("card stack", ...lines.map(row)), summary)];
}

/** @param {Cart["lines"][number]} line */
function row(line) {
  const { item_id, name, price, quantity, available } = line;
  /** @type {(text: string, label: string, delta: number) => HTMLElement} */
  const step = (text, label, delta) =>
    button(text, () => change(line, delta).then(() => refresh()), {
      id: `${text}${item_id}`,
      ariaLabel: `${label} ${name}`,
    });
  const shortage =
    available < quantity &&
    h("p", { className: "danger" }, available ? `Only ${available} left` : "Sold out");
  return box(
    "row line",
    monogram(line),
    box("grow", itemLink(line), hint(`${money(price)} each`), shortage),
    box(
      "row tight",
      step("−", "One less", -1),
      String(quantity),
      step("+", "One more", 1),
      step("Remove", "Remove", -quantity),
    ),
    h("strong", { className: "number" }, money(price, quantity)),
  );
}
