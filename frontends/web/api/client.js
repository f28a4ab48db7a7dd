// Calls of the REST API in the current session.
//
// A write whose outcome is unknown keeps its key, so that the user can try it again. Another write in between ends
// that: the same request is then a new decision, which the old key would answer without carrying it out.

import { send, sendPoll } from "./failover.js";
import { codeOf, Problem } from "./problem.js";
import { Stored, session } from "./storage.js";

/** `crypto.randomUUID` is missing over plain HTTP. */
export const newKey = () => `web.${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;

/** This tab's last write, if it had no key of its own and its outcome is unknown. */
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
  const request = `${token} ${method} ${path} ${body}`;
  const headers = new Headers();
  if (token) headers.set("Authorization", `Bearer ${token}`);
  if (body) headers.set("Content-Type", body instanceof Blob ? "text/csv" : "application/json");
  // A PATCH is safe to repeat, and a replay would not undo what was changed elsewhere meanwhile.
  const keepsKey = !key && method !== "GET" && method !== "PATCH";
  if (method !== "GET") {
    key ??= unresolved.request === request ? unresolved.key : newKey();
    unresolved = { request: "", key: "" };
  }
  if (key) headers.set("Idempotency-Key", key);
  try {
    return await send(`v1${path}`, { method, headers, body });
  } catch (error) {
    if (keepsKey && key && error instanceof Problem && (error.uncertain || !error.status))
      unresolved = { request, key };
    noteExpiry(error, token);
    throw error;
  }
}

/**
 * One long poll, which the caller repeats.
 * @param {string} path
 * @param {Record<string, string>} query
 * @param {number} seconds how long the frontend may wait
 * @param {AbortSignal} signal
 */
export async function poll(path, query, seconds, signal) {
  const token = session.get()?.token;
  const url = `v1${path}?${new URLSearchParams({ ...query, wait: String(seconds) })}`;
  try {
    return await sendPoll(url, { headers: { Authorization: `Bearer ${token}` }, signal }, seconds * 1000);
  } catch (error) {
    noteExpiry(error, token);
    throw error;
  }
}

/** @type {(error: unknown, token?: string) => void} */
function noteExpiry(error, token) {
  const user = session.get();
  if (codeOf(error) === "invalid_session" && user && user.token === token) {
    session.set({ ...user, token: "" });
    dispatchEvent(new Event("sessionchange"));
  }
}

/** Stock changes of unknown outcome that are remembered for each seller. */
const UNRESOLVED_MAX = 20;

/**
 * Lists an item or changes its units. The key outlives reloads and logins, and only another change of that item's
 * units ends it. Resolves with the stock as it is now.
 * @type {(path: string, content: object) => Promise<{quantity: number, isRetry: boolean}>}
 */
export async function postStock(path, content) {
  /** @type {Stored<{subject: string, body: string, key: string}[]>} */
  const stored = new Stored(`stock:${session.get()?.id}`);
  const body = JSON.stringify(content);
  // A new item has no id yet, so its fields identify it.
  const subject = path === "/items" ? body : path;
  const earlier = stored.get()?.find((change) => change.subject === subject);
  /** @param {typeof earlier} [change] */
  function remember(change) {
    const others = (stored.get() ?? []).filter((other) => other.subject !== subject);
    stored.set(others.concat(change ?? []).slice(-UNRESOLVED_MAX));
  }
  const isRetry = earlier?.body === body;
  const key = isRetry ? earlier.key : newKey();
  remember({ subject, body, key });
  try {
    const posted = await call("POST", path, content, key);
    // A replayed response tells the stock of that time.
    const { quantity } = isRetry ? await call("GET", `/items/${posted.item_id}`) : posted;
    remember();
    return { quantity, isRetry };
  } catch (error) {
    if (!isRetry && error instanceof Problem && !error.uncertain) remember(earlier);
    else if (["insufficient_stock", "item_not_found"].includes(codeOf(error))) {
      remember();
      // The refusal may be a replay too, or the item that the first attempt listed was removed since.
      if (isRetry) return postStock(path, content);
    }
    throw error;
  }
}

/**
 * One page of a listing.
 * @template T
 * @param {"items" | "categories" | "purchases" | "sales"} resource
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

/**
 * A whole listing. Each page is read when its first entry is wanted.
 * @param {"items" | "categories"} resource
 */
export async function* entriesOf(resource) {
  let cursor = "";
  do {
    const page = await list(resource, { cursor, limit: "100" });
    yield* page.entries;
    cursor = page.cursor;
  } while (cursor);
}
