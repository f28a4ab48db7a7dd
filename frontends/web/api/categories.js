/** @import {Category} from "./types.js" */
import { entriesOf } from "./client.js";

const CATEGORIES_MAX = 1_000;

/** The categories that have names, in alphabetical order. */
export async function categories() {
  /** @type {Category[]} */
  const found = [];
  for await (const category of entriesOf("categories")) if (found.push(category) === CATEGORIES_MAX) break;
  return found.sort((a, b) => a.name.localeCompare(b.name));
}
