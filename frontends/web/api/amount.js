import { call } from "./client.js";
import { codeOf } from "./problem.js";

/**
 * Reads a typed price with the parser of the import and the command line.
 * @type {(values: Record<string, string>, field: string) => Promise<string>}
 */
export async function price(values, field) {
  try {
    return (await call("GET", `/amount?${new URLSearchParams({ text: values[field] })}`)).amount;
  } catch (error) {
    throw codeOf(error) === "invalid_field" ? Object.assign(/** @type {Error} */ (error), { field }) : error;
  }
}
