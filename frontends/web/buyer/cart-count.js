// The number of units in the cart, beside its tab.

/** @import {Cart} from "../api/types.js" */
import { isSignedIn } from "../api/storage.js";
import { h } from "../ui/dom.js";
import { syncCart } from "./saved-cart.js";

export const cartCount = h("span", { className: "count" });

/** @param {Cart} cart */
export const units = ({ lines }) => lines.reduce((sum, line) => sum + line.quantity, 0);

/** @param {Cart} cart */
export function showCount(cart) {
  cartCount.textContent = units(cart) ? units(cart).toLocaleString("en-US") : "";
}

export function updateCount() {
  // No count is better than a wrong one. The cart's own view explains a failure.
  const hide = () => cartCount.replaceChildren();
  if (isSignedIn()) syncCart().catch(hide);
  else hide();
}
