// Calls of the REST API in the current session.

import { send } from "./failover.js";
import { codeOf, Problem } from "./problem.js";
import { session } from "./storage.js";

/** `crypto.randomUUID` is missing over plain HTTP. */
export const newKey = () => `web.${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;

/** The last mutation, if its outcome is unknown: a user who tries it again reuses its key. */
let unresolved = { request: "", key: "" };

/**
 * @param {"GET" | "POST" | "PUT" | "PATCH" | "DELETE"} method
 * @param {string} path
 * @param {object} [content] JSON, or a CSV file
 * @param {string} [key]
 */
export async function call(method, path, content, key) {
  const token = session.get()?.token;
  const body = content instanceof Blob ? content : JSON.stringify(content);
  const request = `${method} ${path} ${body}`;
  const headers = new Headers();
  if (token) headers.set("Authorization", `Bearer ${token}`);
  if (body) headers.set("Content-Type", body instanceof Blob ? "text/csv" : "application/json");
  if (method !== "GET") {
    key ??= unresolved.request === request ? unresolved.key : newKey();
    unresolved = { request: "", key: "" };
    headers.set("Idempotency-Key", key);
  }
  try {
    return await send(`v1${path}`, { method, headers, body });
  } catch (error) {
    if (key && error instanceof Problem && (error.uncertain || !error.status)) unresolved = { request, key };
    if (codeOf(error) === "invalid_session" && session.get()?.token === token) {
      session.clear();
      dispatchEvent(new Event("sessionexpired"));
    }
    throw error;
  }
}

/**
 * One page of a listing.
 * @template T
 * @param {"items" | "purchases" | "sales"} resource
 * @param {Record<string, string>} query empty values are left out
 * @returns {Promise<{entries: T[], cursor: string}>} the cursor is empty on the last page
 */
export async function list(resource, query) {
  const page = await call(
    "GET",
    `/${resource}?${new URLSearchParams(Object.entries(query).filter(([, value]) => value))}`,
  );
  return { entries: page[resource], cursor: page.next_cursor ?? "" };
}
