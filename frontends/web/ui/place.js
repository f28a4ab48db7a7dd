// The user's place in each entry of the history. The browser can't restore it, since a view arrives later.

import { saveInEntry } from "../api/storage.js";

/** @type {Map<number, {top: number, link?: string | null}>} */
const places = new Map();
/** The entry whose view is on the screen. */
let shown = 0;
let current = identify();

history.scrollRestoration = "manual";
addEventListener("hashchange", () => {
  current = identify();
});

/** @returns {number} */
function identify() {
  const entry = history.state?.entry ?? Math.random();
  saveInEntry({ entry });
  return entry;
}

/**
 * Call it just before the view is replaced, and its result after. Back and Forward then return to the scroll position
 * and the link that the user left, and a new entry starts at the top.
 * @param {HTMLElement} view
 */
export function savePlace(view) {
  if (shown === current) return () => {};
  places.set(shown, { top: scrollY, link: view.querySelector("a:focus")?.getAttribute("href") });
  shown = current;
  const { top = 0, link } = places.get(current) ?? {};
  return () => {
    scrollTo(0, top);
    const links = [...view.querySelectorAll("a")];
    links.find((each) => each.getAttribute("href") === link)?.focus({ preventScroll: true });
  };
}
