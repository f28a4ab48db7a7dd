// Builds elements. Strings always become text nodes, never markup.

/** @typedef {Node | string | false | null | undefined} Child */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {Child[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function h(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  for (const child of children) if (child) element.append(child);
  return element;
}

/** @type {(className: string, ...children: Child[]) => HTMLElement} */
export const box = (className, ...children) => h("div", { className }, ...children);

/** @type {(href: string, text: string, className?: string) => HTMLAnchorElement} */
export const link = (href, text, className = "") => h("a", { href, className }, text);

/** @type {(text: string) => HTMLElement} */
export const hint = (text) => h("p", { className: "muted" }, text);

/** @type {(text: string, ...actions: Child[]) => HTMLElement} */
export const title = (text, ...actions) => box("row spread", h("h1", { tabIndex: -1 }, text), ...actions);

/** @type {(heading: string, ...children: Child[]) => HTMLElement} */
export const card = (heading, ...children) =>
  h("section", { className: "card stack" }, h("h2", {}, heading), ...children);

/** @type {(heading: string, ...children: Child[]) => HTMLElement} */
export const empty = (heading, ...children) => box("empty stack", h("h2", {}, heading), ...children);
