// The URL's fragment names the view, so that moving about never needs the frontend that served the page.

/**
 * @import {Child} from "./dom.js"
 * @typedef {(query: Record<string, string>, left: AbortSignal) => Promise<Child[]>} View
 *   `left` is aborted when the view is loaded again, or another one is.
 */

export function route() {
  const [name, query] = location.hash.slice(2).split("?");
  return { name, query: Object.fromEntries(new URLSearchParams(query)) };
}

/** @type {(name: string, query?: Record<string, string>) => string} */
export function href(name, query = {}) {
  const text = String(new URLSearchParams(Object.entries(query).filter(([, value]) => value)));
  return `#/${name}${text && "?"}${text}`;
}

/** Loads the current view again. */
export function refresh() {
  dispatchEvent(new Event("refresh"));
}

/** @type {(name: string, query?: Record<string, string>) => void} */
export function go(name, query) {
  if (location.hash === href(name, query)) refresh();
  else location.hash = href(name, query);
}
