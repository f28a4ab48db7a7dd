// Pays at most once. The idempotency key is stored before the request leaves, and reused until the outcome is
// known, across reloads, tabs and logins. The card is never stored.

/** @import {Purchase} from "../api/types.js" */
import { call, list, newKey } from "../api/client.js";
import { Problem } from "../api/problem.js";
import { Stored, session } from "../api/storage.js";

/** @returns {Stored<{key: string, total: string, previousId?: string}>} */
export const pendingPayment = () => new Stored(`payment:${session.get()?.id}`);

/** @type {(limit: number) => Promise<Purchase[]>} */
const latest = async (limit) => (await list("purchases", { limit: String(limit) })).entries;

/** @type {(card: object, total: string) => Promise<Purchase>} */
export async function pay(card, total) {
  const stored = pendingPayment();
  const before = stored.get();
  const previousId = before ? undefined : (await latest(1))[0]?.purchase_id;
  // Another tab may have begun meanwhile.
  const earlier = before ?? stored.get();
  const payment = earlier ?? { key: newKey(), total, previousId };
  stored.set(payment);
  try {
    const purchase = await call("POST", "/purchases", { card, expected_total: total }, payment.key);
    stored.clear();
    return purchase;
  } catch (error) {
    // Other rejections, such as a mistyped card, say nothing about an earlier attempt.
    if (
      error instanceof Problem &&
      (error.status === 402 || error.status === 409 || !(earlier || error.uncertain))
    )
      stored.clear();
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
    if (purchase.total === payment.total) {
      stored.clear();
      return purchase;
    }
  }
  return undefined;
}
