// A list that changes while the user reads it, and keeps their scroll position and keyboard focus.

import { box } from "./dom.js";

/**
 * @typedef {object} Part
 * @property {string} key stays the same across updates
 * @property {unknown} state the part is built again only when this differs as JSON
 * @property {() => HTMLElement} build
 */

/** @param {Element} control */
const labelOf = (control) => control.ariaLabel ?? control.textContent;

export class LiveList {
  element = Object.assign(box("stack live"), { tabIndex: -1 });
  /** @type {Map<string, {state: string, node: HTMLElement}>} */
  #shown = new Map();
  /** @type {Element | undefined} The control that last had the focus, to which an open dialog returns it. */
  #focused;

  constructor() {
    this.element.addEventListener("focusin", () => {
      this.#focused = document.activeElement ?? undefined;
    });
  }

  /**
   * Returns whether anything changed.
   * @param {Part[]} parts
   */
  show(parts) {
    const before = this.#shown;
    const restorers = [this.#saveFocus(), this.#saveScroll()];
    this.#shown = new Map(
      parts.map(({ key, state, build }) => {
        const [old, json] = [before.get(key), JSON.stringify(state)];
        return [key, old?.state === json ? old : { state: json, node: build() }];
      }),
    );
    const gone = [...before].filter(([key, old]) => this.#shown.get(key) !== old);
    for (const [, { node }] of gone) node.remove();
    // A node that is moved loses the focus, so those in their place are left alone.
    [...this.#shown.values()].forEach(({ node }, index) => {
      const present = this.element.children.item(index);
      if (present !== node) this.element.insertBefore(node, present);
    });
    for (const restore of restorers) restore();
    return gone.length > 0 || this.#shown.size !== before.size;
  }

  /** The result puts the first visible part that remains back where it was. At the top, new parts come into view. */
  #saveScroll() {
    const visible = [...this.#shown]
      .map(([key, { node }]) => ({ key, place: node.getBoundingClientRect() }))
      .filter(({ place }) => scrollY > 0 && place.bottom > 0 && place.top < innerHeight);
    return () => {
      for (const { key, place } of visible) {
        const node = this.#shown.get(key)?.node;
        if (node) return scrollBy(0, node.getBoundingClientRect().top - place.top);
      }
    };
  }

  /** The result passes the focus of a replaced control to its successor, or else to the list. */
  #saveFocus() {
    const control = this.#focused;
    const dialog = document.querySelector("dialog[open]");
    const key = [...this.#shown].find(([, { node }]) => control && node.contains(control))?.[0];
    if (!control || !key || !(dialog || control === document.activeElement)) return () => {};
    const restore = () => {
      if (control.isConnected) return;
      const node = this.#shown.get(key)?.node;
      const controls = node ? [...node.querySelectorAll("button"), ...node.querySelectorAll("a")] : [];
      const successor = controls.find((other) => labelOf(other) === labelOf(control));
      (successor ?? this.element).focus({ preventScroll: true });
    };
    return () => {
      if (!dialog) restore();
      else if (!control.isConnected) dialog.addEventListener("close", restore);
    };
  }
}
