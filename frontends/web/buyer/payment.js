// Pays at most once. The idempotency key is stored before the request leaves, and reused until the outcome is
// known, across reloads, tabs and logins. The card and the address are never stored.

/**
 * @import {Address, Cart, Purchase} from "../api/types.js"
 * @typedef {{cart: Cart, key: string, previousId?: string, sentAt?: number}} Payment `cart` is what the buyer saw
 */
import { call, list, newKey } from "../api/client.js";
import { codeOf, Problem } from "../api/problem.js";
import { Stored, session } from "../api/storage.js";

/** By then the page's retries have ended, and a finisher has completed or voided what they began. */
const SETTLED_AFTER_MS = 90_000;

/** @returns {Stored<Payment>} */
export const pendingPayment = () => new Stored(`checkout:${session.get()?.id}`);

/** @type {(limit: number) => Promise<Purchase[]>} */
const latest = async (limit) => (await list("purchases", { limit: String(limit) })).entries;

/** @param {Cart | Purchase} order its lines are in the API's order, which is by item */
const spell = ({ total, lines }) =>
  [total, ...lines.map((line) => `${line.quantity} of ${line.item_id}`)].join();

/** @type {(cart: Cart, order: Cart | Purchase) => boolean} */
export const isFor = (cart, order) => spell(cart) === spell(order);

/**
 * The page merges carts itself, so it names the saved version. The total and the lines hold in a rolling upgrade too.
 * @param {Cart} cart
 */
const expecting = ({ quote, total, lines, saved_version }) => ({
  quote,
  expected_total: total,
  expected_lines: lines.map(({ item_id, quantity }) => ({ item_id, quantity })),
  expected_saved_version: saved_version,
});

/**
 * Resolves with nothing, and sends nothing, if another tab has begun a payment that expects something else.
 * @type {(card: object, ship_to: Address, shown: Cart) => Promise<Purchase | undefined>}
 */
export async function pay(card, ship_to, shown) {
  const stored = pendingPayment();
  const before = stored.get();
  const previousId = before ? undefined : (await latest(1))[0]?.purchase_id;
  // Another tab may have begun meanwhile.
  const earlier = before ?? stored.get();
  const payment = earlier ?? { cart: shown, key: newKey(), previousId };
  if (payment.cart.quote !== shown.quote || !isFor(payment.cart, shown)) return undefined;
  stored.set({ ...payment, sentAt: Date.now() });
  try {
    const purchase = await call(
      "POST",
      "/purchases",
      { card, ship_to, ...expecting(payment.cart) },
      payment.key,
    );
    stored.clear();
    return purchase;
  } catch (error) {
    // Other rejections, such as a mistyped card, say nothing about an earlier attempt.
    if (
      error instanceof Problem &&
      (error.status === 402 || error.status === 409 || !(earlier || error.uncertain))
    )
      stored.clear();
    // This attempt began nothing, so it does not prolong the wait for the earlier one.
    else if (codeOf(error) === "idempotency_key_reused") stored.set(payment);
    throw error;
  }
}

/** The purchase of an interrupted payment, if the history shows that it went through. */
export async function recoverPayment() {
  const stored = pendingPayment();
  const payment = stored.get();
  if (!payment) return undefined;
  for (const purchase of await latest(100)) {
    if (purchase.purchase_id === payment.previousId) break;
    if (isFor(payment.cart, purchase)) {
      stored.clear();
      return purchase;
    }
  }
  return undefined;
}

/**
 * Gives up the key of an interrupted payment, once it can no longer go through. Resolves with its purchase if it did.
 */
export async function abandonPayment() {
  const waitMs = (pendingPayment().get()?.sentAt ?? 0) + SETTLED_AFTER_MS - Date.now();
  const purchase = await recoverPayment();
  if (purchase) return purchase;
  // A longer wait means that the clock was set back.
  if (waitMs > 0 && waitMs <= SETTLED_AFTER_MS) {
    const detail = `the interrupted payment may still go through. Try again in ${Math.ceil(waitMs / 1000)} s`;
    throw new Problem({ code: "", detail });
  }
  pendingPayment().clear();
  return undefined;
}
