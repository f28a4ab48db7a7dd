// Tells the user what happened.

import { Problem } from "../api/problem.js";
import { h } from "./dom.js";
import { capitalized } from "./format.js";

const TOAST_MS = 6_000;

/** @type {Record<string, string>} */
export const MESSAGES = {
  bad_credentials: "The username or the password is wrong.",
  invalid_session: "Your session has expired. Sign in again to continue.",
  item_not_found: "This item is not on sale.",
  outcome_unknown:
    "The connection was lost, so this may or may not have gone through. It is safe to try again.",
  payment_declined:
    "Your card was declined. Nothing was charged, and your cart is unchanged. Try again, or use another card.",
  purchase_conflict: "Another payment for this cart is in progress. Check your orders in a moment.",
  purchase_failed: "Payments are unavailable right now. Nothing was charged. Try again later.",
  purchase_required: "You can rate an item once you have bought it.",
  status_conflict: "Nothing was changed: this item was already shipped, cancelled or refunded.",
  unavailable: "The shop is unavailable right now. Try again in a moment.",
  username_taken: "This username is taken. Choose another one.",
};

/**
 * @param {unknown} error
 * @param {string} [label] what the form calls the field at fault
 */
export function explain(error, label) {
  if (!(error instanceof Problem)) {
    reportError(error);
    return "Something went wrong. Reload the page and try again.";
  }
  const { code, field, message } = error;
  if (label && field && message.startsWith(field)) {
    // The API speaks of JSON types.
    return `${label}${message.slice(field.length).replace("a string", "an amount").replace("strings", "words")}.`;
  }
  return MESSAGES[code] ?? `${capitalized(message)}.`;
}

/** Hidden while it is empty. */
export const alertBox = (text = "") => h("p", { className: "alert", role: "alert" }, text);

export const toasts = h("div", { className: "toasts", role: "status" });

/** @param {string} text */
export function toast(text) {
  const message = h("p", {}, text);
  toasts.replaceChildren(message);
  setTimeout(() => message.remove(), TOAST_MS);
}
