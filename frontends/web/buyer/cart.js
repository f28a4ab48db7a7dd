/** @import {Cart, Line} from "../api/types.js" */
import { withSession } from "../ui/account.js";
import { box, card, empty, h, hint, link, title } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { money, nameOf, plural } from "../ui/format.js";
import { alertBox, toast } from "../ui/messages.js";
import { picture } from "../ui/picture.js";
import { refresh } from "../ui/router.js";
import { units } from "./cart-count.js";
import { isShort, itemLink, shortage, totalRow } from "./parts.js";
import { changeCart, syncCart } from "./saved-cart.js";

export const SHORT = "To check out, remove what is no longer in stock.";
const UNSAVED = "Your cart could not be saved, so its latest changes will be lost when this session ends.";

/** @type {(item: Line, quantity: number, next?: () => void) => Promise<void>} */
export const addToCart = (item, quantity, next) =>
  withSession("Sign in to add this to your cart.", async () => {
    const { saveError } = await changeCart(item.item_id, quantity);
    toast(saveError ? `Added ${nameOf(item)}. ${UNSAVED}` : `Added ${nameOf(item)} to your cart.`);
    next?.();
  });

export const emptyCart = () => empty("Your cart is empty", link("#/", "Browse items", "button"));

/** @type {import("../ui/router.js").View} */
export async function cart() {
  const { cart, saveError } = await syncCart();
  const { lines, total } = cart;
  const top = [
    title("Cart"),
    Boolean(saveError) && box("stack", alertBox(UNSAVED), box("row", button("Save again", refresh))),
  ];
  if (!lines.length) return [...top, emptyCart()];
  const summary = card(
    "Summary",
    hint(plural(units(cart), "unit")),
    totalRow(total),
    lines.some(isShort) ? hint(SHORT) : link("#/checkout", "Check out", "button primary"),
  );
  return [...top, box("columns", box("card stack", ...lines.map(row)), summary)];
}

/** @param {Cart["lines"][number]} line */
function row(line) {
  const { item_id, price, quantity } = line;
  /** @type {(text: string, label: string, delta: number) => HTMLElement} */
  const step = (text, label, delta) =>
    button(text, () => changeCart(item_id, delta).then(refresh), {
      id: `${text}${item_id}`,
      ariaLabel: `${label} ${nameOf(line)}`,
    });
  return box(
    "row line",
    picture(line),
    box("grow", itemLink(line), hint(`${money(price)} each`), shortage(line)),
    box(
      "row tight",
      step("−", "One less", -1),
      String(quantity),
      step("+", "One more", 1),
      step("Remove", "Remove", -Infinity),
    ),
    h("strong", { className: "number" }, money(price, quantity)),
  );
}
