// Values as people read them.

/** @import {Product, Votes} from "../api/types.js" */

/**
 * Exact, though totals may exceed 2^53 cents.
 * @param {string} price with two decimals
 */
export function money(price, quantity = 1) {
  const cents = BigInt(price.replace(".", "")) * BigInt(quantity);
  return `$${(cents / 100n).toLocaleString("en-US")}.${String(cents % 100n).padStart(2, "0")}`;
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
