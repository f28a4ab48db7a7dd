// State that outlives a reload, shared by this frontend's tabs.
//
// Local storage throws if cookies are blocked, or if it is full. The tab then keeps the state to itself, in its
// history entry, so that a reload still finds the session and the key of an interrupted payment.

/** @type {Map<string, string>} What local storage has refused. */
const inTab = new Map(history.state?.inTab);

/** @type {<T>(access: () => T) => T | undefined} */
function unlessRefused(access) {
  try {
    return access();
  } catch {
    return undefined;
  }
}

/** Whether tabs can share anything. A browser that blocks local storage also refuses locks. */
export const isShared = Boolean(unlessRefused(() => localStorage));

/**
 * Adds to the state of the current history entry. A browser may limit how often that is replaced.
 * @param {object} state
 */
export const saveInEntry = (state) =>
  unlessRefused(() => history.replaceState({ ...history.state, ...state }, ""));

const saveInTab = () => saveInEntry({ inTab });
// Each view has an entry of its own, which is new or out of date.
addEventListener("popstate", () => (inTab.size || history.state) && saveInTab());

/** @template T */
export class Stored {
  /** @param {string} name */
  constructor(name) {
    this.key = `agora:${location.pathname}:${name}`;
  }

  /** @returns {T | null} */
  get() {
    return JSON.parse(inTab.get(this.key) ?? unlessRefused(() => localStorage.getItem(this.key)) ?? "null");
  }

  /** @param {T} value */
  set(value) {
    const text = JSON.stringify(value);
    try {
      localStorage.setItem(this.key, text);
      if (inTab.delete(this.key)) saveInTab();
    } catch {
      inTab.set(this.key, text);
      saveInTab();
    }
  }

  clear() {
    unlessRefused(() => localStorage.removeItem(this.key));
    if (inTab.delete(this.key)) saveInTab();
  }
}

/**
 * An expired session keeps its user, with an empty token.
 * @type {Stored<{token: string, id: number, username: string}>}
 */
export const session = new Stored("session");

export const isSignedIn = () => Boolean(session.get()?.token);
