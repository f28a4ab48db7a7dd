/** @import {Cart, Purchase} from "../api/types.js" */
import { call } from "../api/client.js";
import { codeOf, Problem } from "../api/problem.js";
import { box, card, h, hint, link, title } from "../ui/dom.js";
import { button, field, form, submit } from "../ui/form.js";
import { money } from "../ui/format.js";
import { alertBox } from "../ui/messages.js";
import { go, refresh } from "../ui/router.js";
import { expiry } from "../ui/typed.js";
import { emptyCart } from "./cart.js";
import { totalRow } from "./parts.js";
import { pay, pendingPayment, recoverPayment } from "./payment.js";

const INTERRUPTED =
  "Your last payment was interrupted. Enter the same card to finish it; you will not be charged twice.";
const OTHER_CART =
  "An interrupted payment was for another total. Enter the same card to finish it, or check your orders and start a new payment.";
const RECOVERED = "Your interrupted payment went through. Check your orders before you pay for this cart.";

/** @param {Purchase} purchase */
const showReceipt = (purchase) => go("orders", { placed: purchase.purchase_id });

/** @type {import("../ui/router.js").View} */
export async function checkout() {
  const recovered = await recoverPayment();
  /** @type {Cart} */
  const cart = await call("GET", "/cart");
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
  let total = pending?.total ?? cart.total;
  const isOtherCart = total !== cart.total;
  const notice = alertBox(isOtherCart ? OTHER_CART : pending ? INTERRUPTED : "");
  const order = box("", summary(cart));
  const payButton = submit(`Pay ${money(total)}`);
  const discard = button(
    "Start a new payment",
    () => {
      pendingPayment().clear();
      refresh();
    },
    { hidden: !isOtherCart },
  );

  /** @param {unknown} error */
  async function rejected(error) {
    const code = codeOf(error);
    if (!pendingPayment().get()) notice.remove();
    if (code === "idempotency_key_reused") {
      discard.hidden = false;
      const detail =
        "an interrupted payment used another card. Enter that card, or check your orders in a minute before you start a new payment";
      throw new Problem({ code, detail });
    }
    if (code !== "price_changed") throw error;
    /** @type {Cart} */
    const current = await call("GET", "/cart");
    const detail = `the price changed from ${money(total)} to ${money(current.total)}. Nothing was charged. Pay again to accept the new total`;
    total = current.total;
    order.replaceChildren(summary(current));
    payButton.textContent = `Pay ${money(total)}`;
    throw new Problem({ code, detail });
  }

  const cardForm = form(
    (values) => pay(readCard(values), total).then(showReceipt, rejected),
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
  return [notice, box("columns", card("Payment", cardForm), order)];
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
  const rows = lines.map(({ name, price, quantity }) =>
    box("row spread", h("span", {}, `${quantity} × ${name}`), money(price, quantity)),
  );
  return card("Your order", ...rows, totalRow(total), link("#/cart", "Edit cart"));
}
