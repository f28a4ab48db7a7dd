// State that outlives a reload, shared by this frontend's tabs.

/** @template T */
export class Stored {
  /** @param {string} name */
  constructor(name) {
    this.key = `agora:${location.pathname}:${name}`;
  }

  /** @returns {T | null} */
  get() {
    return JSON.parse(localStorage.getItem(this.key) ?? "null");
  }

  /** @param {T} value */
  set(value) {
    localStorage.setItem(this.key, JSON.stringify(value));
  }

  clear() {
    localStorage.removeItem(this.key);
  }
}

/**
 * An expired session keeps its user, with an empty token.
 * @type {Stored<{token: string, id: number, username: string}>}
 */
export const session = new Stored("session");

export const isSignedIn = () => Boolean(session.get()?.token);
