// Values as people read them.

/** @import {Product, Votes} from "../api/types.js" */
import { currency } from "../api/settings.js";

const usual = new Intl.NumberFormat("en-US", { style: "currency", currency });
const hasFractions = usual.resolvedOptions().maximumFractionDigits !== 0;
/** What precedes an amount: `$`, `CA$`, or a code and a space. */
const currencyPrefix = usual.format(0).replace(/0.*/, "");

/**
 * Exact, though totals may exceed 2^53 cents. Yen and the like show hundredths only if the amount has some.
 * @param {string} price with two decimals
 */
export function money(price, quantity = 1) {
  const cents = BigInt(price.replace(".", "")) * BigInt(quantity);
  const fraction = hasFractions || cents % 100n ? `.${String(cents % 100n).padStart(2, "0")}` : "";
  return `${currencyPrefix}${(cents / 100n).toLocaleString("en-US")}${fraction}`;
}

/** @type {(count: number, noun: string) => string} */
export const plural = (count, noun) => `${count.toLocaleString("en-US")} ${noun}${count === 1 ? "" : "s"}`;

/** @param {Pick<Product, "name" | "title">} item */
export const nameOf = ({ name, title }) => title || name;

/** @param {string} at */
export const date = (at) =>
  new Date(at).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });

/** @param {number} quantity */
export const stock = (quantity) => (quantity ? `${quantity.toLocaleString("en-US")} in stock` : "Sold out");

/** @param {Votes} votes */
export const rating = ({ thumbs_up: up, thumbs_down: down }) =>
  up + down ? `${plural(up, "like")}, ${plural(down, "dislike")}` : "No ratings yet";

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
