/** @import {Cart, Purchase} from "../api/types.js" */
import { codeOf, Problem } from "../api/problem.js";
import { box, card, h, hint, link, title } from "../ui/dom.js";
import { button, field, form, submit } from "../ui/form.js";
import { money, nameOf } from "../ui/format.js";
import { alertBox, toast } from "../ui/messages.js";
import { go, refresh } from "../ui/router.js";
import { discardWork } from "../ui/shell.js";
import { expiry } from "../ui/typed.js";
import { addressFields, readAddress } from "./address.js";
import { emptyCart, SHORT } from "./cart.js";
import { isShort, shortage, totalRow } from "./parts.js";
import { abandonPayment, isFor, pay, pendingPayment, recoverPayment } from "./payment.js";
import { syncCart } from "./saved-cart.js";

const INTERRUPTED =
  "Your last payment was interrupted. Enter the same address and card to finish it; you will not be charged twice.";
const OTHER_CART =
  "An interrupted payment was for the order shown here, and your cart has changed since. Enter the same address and card to finish it, or start a new payment.";
const RECOVERED = "Your interrupted payment went through. Check your orders before you pay for this cart.";

const CHANGED = "your cart changed after this page showed it. Nothing was charged. Check it, and pay again";
/** Why the buyer is asked again, by the API's code. @type {Record<string, string>} */
const CHANGES = {
  insufficient_stock: "an item was out of stock, and is back now. Nothing was charged. Pay again",
  cart_changed: CHANGED,
  price_changed: CHANGED,
  saved_cart_conflict:
    "this cart was changed or paid for in another tab or on another device. Nothing was charged here. Check your orders before you pay again",
};

/** @param {Purchase} purchase */
function showReceipt(purchase) {
  discardWork();
  go("orders", { placed: purchase.purchase_id });
}

/** @type {import("../ui/router.js").View} */
export async function checkout() {
  const recovered = await recoverPayment();
  const { cart } = await syncCart();
  if (!cart.lines.length) {
    // The purchase may have completed between the two reads.
    const purchase = recovered ?? (await recoverPayment());
    if (purchase) showReceipt(purchase);
    return [title("Checkout"), !purchase && emptyCart()];
  }
  return [title("Checkout"), recovered && alertBox(RECOVERED), ...payment(cart)];
}

/** @param {Cart} cart */
function payment(cart) {
  const pending = pendingPayment().get();
  const isOtherCart = pending && !isFor(pending.cart, cart);
  const notice = alertBox(isOtherCart ? OTHER_CART : pending ? INTERRUPTED : "");
  const order = box("aside");
  const payButton = submit("");
  const discard = button("Start a new payment", startOver, { hidden: !isOtherCart });
  let shown = cart;
  show(pending?.cart ?? cart);

  /**
   * Sets the list, the button and what it buys together, so that they can't differ.
   * @param {Cart} next
   */
  function show(next) {
    shown = next;
    order.replaceChildren(next.lines.length ? summary(next) : emptyCart());
    payButton.textContent = `Pay ${money(next.total)}`;
    // The Enter key presses a button that is only hidden.
    payButton.hidden = payButton.disabled = !next.lines.length || next.lines.some(isShort);
  }

  async function startOver() {
    const purchase = await abandonPayment();
    if (purchase) return showReceipt(purchase);
    show((await syncCart()).cart);
    notice.remove();
    discard.hidden = true;
    details.querySelector(".alert")?.replaceChildren();
    toast("The interrupted payment did not go through. You can pay now.");
  }

  /** @param {Purchase} [purchase] without one, the view must first show another tab's payment */
  const paid = (purchase) => (purchase ? showReceipt(purchase) : refresh());

  /** @param {unknown} error */
  async function rejected(error) {
    const code = codeOf(error);
    if (!pendingPayment().get()) {
      notice.remove();
      // No attempt is left in doubt, so the buyer can be told that nothing was charged.
      if (code === "unavailable") throw new Problem({ code: "purchase_failed", detail: "" });
    }
    if (code === "payment_declined") throw new Problem({ code, detail: "", field: "card.number" });
    if (code === "idempotency_key_reused") {
      discard.hidden = false;
      const detail =
        "an interrupted payment used another card or address. Enter those exactly as before, or start a new payment";
      throw new Problem({ code, detail });
    }
    if (!CHANGES[code]) throw error;
    const before = shown;
    discard.hidden = true;
    show((await syncCart()).cart);
    throw new Problem({ code, detail: describeChange(code, before, shown) });
  }

  const details = form(
    (values) => pay(readCard(values), readAddress(values), shown).then(paid, rejected),
    h("h2", {}, "Delivery address"),
    ...addressFields(),
    h("h2", { className: "section" }, "Payment"),
    field("Name on card", "card.name", { autocomplete: "cc-name" }),
    field("Card number", "card.number", { autocomplete: "cc-number", inputMode: "numeric" }),
    box(
      "fields",
      field("Expiry", "card.expiry", { autocomplete: "cc-exp", placeholder: "MM/YY" }),
      field("Security code", "card.security_code", { autocomplete: "cc-csc", inputMode: "numeric" }),
    ),
    payButton,
    discard,
    hint("The bank is simulated: use a test number such as 4111 1111 1111 1111."),
  );
  return [notice, box("columns", order, box("card", details))];
}

/** @type {(code: string, before: Cart, now: Cart) => string} */
function describeChange(code, before, now) {
  // An empty cart was most likely bought in another tab.
  if (!now.lines.length) return CHANGES.saved_cart_conflict;
  // A removed item has its name only in the earlier cart.
  const short = before.lines.filter(({ item_id }) =>
    now.lines.some((line) => line.item_id === item_id && isShort(line)),
  );
  if (code === "insufficient_stock" && short.length)
    return `not enough in stock: ${short.map(nameOf).join(", ")}. Nothing was charged. Edit your cart to go on`;
  return code === "price_changed" && isFor({ ...before, total: now.total }, now) && before.total !== now.total
    ? `the price changed from ${money(before.total)} to ${money(now.total)}. Nothing was charged. Pay again to accept the new total`
    : CHANGES[code];
}

/** @param {Record<string, string>} values */
const readCard = (values) => ({
  name: values["card.name"].trim(),
  number: values["card.number"].replace(/[\s-]/g, ""),
  expiry: expiry(values, "card.expiry"),
  security_code: values["card.security_code"].trim(),
});

/** @param {Cart} cart */
function summary({ lines, total }) {
  const rows = lines.map((line) =>
    box(
      "row",
      box(
        "grow",
        `${line.quantity} × ${nameOf(line)}${line.condition === "used" ? " (used)" : ""}`,
        shortage(line),
      ),
      money(line.price, line.quantity),
    ),
  );
  return card(
    "Your order",
    ...rows,
    totalRow(total),
    lines.some(isShort) && hint(SHORT),
    link("#/cart", "Edit cart"),
  );
}
