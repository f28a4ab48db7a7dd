/** @import {Category} from "./types.js" */
import { entriesOf } from "./client.js";
import { codeOf } from "./problem.js";

const CATEGORIES_MAX = 1_000;

/** The categories that have names, in alphabetical order. */
export async function categories() {
  /** @type {Category[]} */
  const found = [];
  try {
    for await (const category of entriesOf("categories")) if (found.push(category) === CATEGORIES_MAX) break;
  } catch (error) {
    // During an upgrade, a frontend may not have the route yet.
    if (codeOf(error) !== "not_found") throw error;
  }
  return found.sort((a, b) => a.name.localeCompare(b.name));
}
