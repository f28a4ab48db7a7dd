// Forms and buttons that run one action at a time, and show why it failed.

/** @import {Child} from "./dom.js" */
import { endsSession, Problem } from "../api/problem.js";
import { h } from "./dom.js";
import { alertBox, explain, toast } from "./messages.js";

/** @type {(label: string, name: string, properties?: Partial<HTMLInputElement>) => HTMLElement} */
export const field = (label, name, properties) =>
  h("label", {}, label, h("input", { name, required: true, maxLength: 256, ...properties }));

/** @type {(label: string, name: string, properties?: Partial<HTMLTextAreaElement>) => HTMLElement} */
export const textArea = (label, name, properties) =>
  h("label", {}, label, h("textarea", { name, rows: 2, ...properties }));

/** @type {(label: string, name: string, properties?: Partial<HTMLInputElement>) => HTMLElement} */
export const checkbox = (label, name, properties) =>
  h("label", { className: "row tight" }, h("input", { type: "checkbox", name, ...properties }), label);

/** @type {(field: HTMLElement, values: string[]) => HTMLElement} */
export function suggestions(field, values) {
  const input = field.querySelector("input");
  const id = `${input?.name}-suggestions`;
  input?.setAttribute("list", id);
  field.append(h("datalist", { id }, ...values.map((value) => h("option", { value }))));
  return field;
}

/** @type {(label: string, name: string, options: string[][], chosen?: string) => HTMLElement} */
export function select(label, name, options, chosen) {
  const choices = options.map(([value, text]) => h("option", { value, selected: value === chosen }, text));
  return h("label", {}, label, h("select", { name }, ...choices));
}

/** @param {string} text */
export const submit = (text) => h("button", { className: "primary" }, text);

/**
 * Not `disabled`, which would drop the keyboard focus.
 * @type {(element: HTMLElement, action: () => unknown) => Promise<void>}
 */
async function whileBusy(element, action) {
  if (element.ariaBusy) return;
  element.ariaBusy = "true";
  try {
    await action();
  } catch (error) {
    if (!endsSession(error)) throw error;
    dispatchEvent(new Event("sessionneeded"));
  } finally {
    element.ariaBusy = null;
  }
}

/** @type {(text: string, action: () => unknown, properties?: Partial<HTMLButtonElement>) => HTMLButtonElement} */
export function button(text, action, properties) {
  const element = h("button", { type: "button", ...properties }, text);
  element.onclick = () => whileBusy(element, action).catch((error) => toast(explain(error)));
  return element;
}

/**
 * @param {(values: Record<string, string>) => unknown} action
 * @param {Child[]} children inputs are named like the API's fields
 */
export function form(action, ...children) {
  const alert = alertBox();
  const element = h("form", { className: "stack" }, alert, ...children);
  element.onsubmit = async (event) => {
    event.preventDefault();
    const inputs = [...element.querySelectorAll("input"), ...element.querySelectorAll("textarea")];
    for (const input of inputs) input.ariaInvalid = null;
    alert.textContent = "";
    const values = [...new FormData(element)].map(([name, value]) => [name, String(value)]);
    try {
      await whileBusy(element, () => action(Object.fromEntries(values)));
    } catch (error) {
      const input = inputs.find(({ name }) => error instanceof Problem && name === error.field);
      alert.textContent = explain(error, input?.labels?.[0]?.textContent);
      if (!element.isConnected) toast(alert.textContent);
      // Beside its field, so that a small screen shows both.
      const row = [...element.children].find((child) => input && child.contains(input));
      if (row) row.after(alert);
      else element.prepend(alert);
      input?.setAttribute("aria-invalid", "true");
      input?.focus();
      alert.scrollIntoView({ block: "nearest" });
    }
  };
  return element;
}
