// Calls of the REST API in the current session.

import { send, sendPoll } from "./failover.js";
import { codeOf, Problem } from "./problem.js";
import { Stored, session } from "./storage.js";

/** `crypto.randomUUID` is missing over plain HTTP. */
export const newKey = () => `web.${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;

/** The last mutation without a key of its own, if its outcome is unknown: a user who tries it again reuses its key. */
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
  const needsKey = method !== "GET" && !key;
  if (needsKey) {
    key = unresolved.request === request ? unresolved.key : newKey();
    unresolved = { request: "", key: "" };
  }
  if (key) headers.set("Idempotency-Key", key);
  try {
    return await send(`v1${path}`, { method, headers, body });
  } catch (error) {
    if (needsKey && key && error instanceof Problem && (error.uncertain || !error.status))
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
 * Posts a change of stock. Until its outcome is known, the same request reuses its key, across reloads and logins.
 * @param {string} path
 * @param {object} content
 */
export async function postOnce(path, content) {
  /** @type {Stored<[string, string][]>} */
  const stored = new Stored(`unresolved:${session.get()?.id}`);
  const request = `${path} ${JSON.stringify(content)}`;
  const others = () => (stored.get() ?? []).filter(([other]) => other !== request);
  const earlier = new Map(stored.get()).get(request);
  const key = earlier ?? newKey();
  stored.set([...others().slice(1 - UNRESOLVED_MAX), [request, key]]);
  try {
    const response = await call("POST", path, content, key);
    stored.set(others());
    return response;
  } catch (error) {
    if (error instanceof Problem && (error.status === 409 || !(earlier || error.uncertain)))
      stored.set(others());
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
