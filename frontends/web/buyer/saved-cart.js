// Keeps the session's cart equal to the saved cart, which outlives it and is shared by the buyer's browsers.
//
// Each change is saved at once, by compare-and-set. What another browser saved is brought in by a three-way merge,
// whose base is the cart before this session's first unsaved change. Only a change by the buyer is saved, so looking
// changes nothing, even if the session's cart can't take a line for lack of stock.

/**
 * @import {Cart, Item} from "../api/types.js"
 * @typedef {Record<string, number>} Quantities
 * @typedef {{owner?: string, version?: number, base?: Quantities, wanted?: Quantities}} State `base` is set while
 *   changes are unsaved. Otherwise `wanted` is the saved cart, if the session's has less.
 */
import { call, newKey } from "../api/client.js";
import { codeOf, Problem } from "../api/problem.js";
import { isShared, Stored, session } from "../api/storage.js";

const ROUNDS_MAX = 5;
const UNAVAILABLE = ["insufficient_stock", "item_not_found", "cart_full"];

/** @type {Stored<State>} */
const stored = new Stored("cart");

/** @returns {State} */
function state() {
  // Only the token's end, since this outlives a sign-out.
  const [last, owner] = [stored.get(), session.get()?.token.slice(-8)];
  return last && last.owner === owner ? last : { owner };
}

/** The page replaces these. */
export const observer = { changed: (/** @type {Cart} */ _cart) => {}, shortened: () => {} };

/** @type {(cart: {lines: {item_id: string, quantity: number}[]}) => Quantities} */
const quantities = ({ lines }) => Object.fromEntries(lines.map((line) => [line.item_id, line.quantity]));

/** @type {(item_id: string, delta: number, key?: string) => Promise<Cart>} */
const adjust = (item_id, delta, key) =>
  delta < 0
    ? call("DELETE", `/cart/items/${item_id}?quantity=${-delta}`, undefined, key)
    : call("POST", "/cart/items", { item_id, quantity: delta }, key);

/** @type {Promise<unknown>} */
let queue = Promise.resolve();

/**
 * One task at a time. Tabs share the session, but only a secure context has locks between them.
 * @template T
 * @param {() => Promise<T>} task
 * @returns {Promise<T>}
 */
function exclusively(task) {
  const result = queue.then(async () =>
    isShared && navigator.locks ? navigator.locks.request(stored.key, task) : task(),
  );
  queue = result.catch(() => {});
  return result;
}

/**
 * Equal sides are one change, as after a save whose response was lost.
 * @type {(base: number, ours: number, theirs: number) => number}
 */
const merged = (base, ours, theirs) => (ours === theirs ? ours : Math.max(0, ours + theirs - base));

/**
 * Changes a line as far as the stock allows. Resolves with whether that was all the way.
 * @type {(id: string, from: number, to: number) => Promise<boolean>}
 */
async function setQuantity(id, from, to) {
  try {
    /** @type {Item | undefined} */
    const item = to > from ? await call("GET", `/items/${id}`) : undefined;
    const possible = item ? Math.max(from, Math.min(to, item.quantity)) : to;
    if (possible !== from) await adjust(id, possible - from, newKey());
    return possible === to;
  } catch (error) {
    if (!UNAVAILABLE.includes(codeOf(error))) throw error;
    return false;
  }
}

/** Merges the saved cart into the session's. */
async function pull() {
  for (let round = 0; ; round++) {
    /** @type {Cart} */
    const cart = await call("GET", "/cart");
    const { owner, version, base, wanted } = state();
    // Units that a payment held may be back.
    const isMerged = cart.saved_version === version && !(wanted && round === 0);
    if (isMerged || round === ROUNDS_MAX) return cart;
    const saved = await call("GET", "/saved-cart");
    // A purchase between the two reads changed both carts.
    if (saved.saved_version !== cart.saved_version) continue;
    const [ours, theirs] = [quantities(cart), quantities(saved)];
    const changes = Object.keys({ ...base, ...ours, ...theirs })
      .map((id) => {
        const [from, other] = [ours[id] ?? 0, theirs[id] ?? 0];
        return { id, from, to: base ? merged(base[id] ?? 0, from, other) : other };
      })
      .filter(({ from, to }) => from !== to)
      // Removals first, to make room in a full cart.
      .sort((a, b) => a.to - b.to);
    let isComplete = true;
    for (const { id, from, to } of changes) {
      isComplete = (await setQuantity(id, from, to)) && isComplete;
      // An interrupted merge must not apply this line again.
      if (base) stored.set({ owner, version, base: Object.assign(base, { [id]: theirs[id] ?? 0 }) });
    }
    const rest = base ? { base: theirs } : isComplete ? {} : { wanted: theirs };
    stored.set({ owner, version: saved.saved_version, ...rest });
    if (!isComplete && saved.saved_version !== version) observer.shortened();
    if (!changes.length) return cart;
  }
}

/**
 * Gives the cart the version of the saved cart that it was last merged with or saved as. A payment expects that one.
 * @type {(cart: Cart) => Cart}
 */
const inStep = (cart) => ({ ...cart, saved_version: state().version ?? cart.saved_version });

/**
 * Saves unsaved changes. A failure is returned, since the changes are made and must not be repeated.
 * @param {Cart} cart
 * @returns {Promise<{cart: Cart, saveError?: unknown}>}
 */
async function push(cart) {
  for (let round = 0; ; round++) {
    try {
      if (round) cart = await pull();
      observer.changed(cart);
      const { owner, version, base } = state();
      if (!base) return { cart: inStep(cart) };
      // Without a version, the server expects the one that the session saw last.
      const saved = await call("PUT", "/saved-cart", { expected_version: version }, newKey());
      stored.set({ owner, version: saved.saved_version });
      return { cart: inStep(cart) };
    } catch (saveError) {
      if (codeOf(saveError) !== "saved_cart_conflict" || round === ROUNDS_MAX)
        return { cart: inStep(cart), saveError };
    }
  }
}

/** The cart, with the changes of the buyer's other browsers. */
export const syncCart = () => exclusively(async () => push(await pull()));

/**
 * A `delta` of `-Infinity` removes the line, however many units it has by now.
 * @type {(id: string, delta: number) => ReturnType<typeof push>}
 */
export const changeCart = (id, delta) =>
  exclusively(async () => {
    const cart = await pull();
    const before = quantities(cart);
    // Another browser may have removed them already.
    const possible = Math.max(delta, -(before[id] ?? 0));
    if (delta && !possible) return push(cart);
    const last = state();
    stored.set({ owner: last.owner, version: last.version, base: last.base ?? last.wanted ?? before });
    const changed = await adjust(id, possible).catch((error) => {
      // A refused change leaves nothing to save.
      if (error instanceof Problem && !error.uncertain) stored.set(last);
      throw error;
    });
    return push(changed);
  });
