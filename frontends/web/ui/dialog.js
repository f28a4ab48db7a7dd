// Modal dialogs.

/** @import {Child} from "./dom.js" */
import { box, card, h } from "./dom.js";
import { button, form, submit } from "./form.js";
import { toast } from "./messages.js";
import { refresh } from "./router.js";

/** @type {(label: string, ...children: Child[]) => HTMLDialogElement} */
export function modal(label, ...children) {
  const dialog = h("dialog", { ariaLabel: label }, ...children);
  dialog.onclose = () => dialog.remove();
  document.querySelector("main")?.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * A form in a dialog. The view is loaded again once its action succeeds.
 * @param {string} heading
 * @param {string} verb
 * @param {Child[]} fields
 * @param {(values: Record<string, string>) => Promise<string>} action resolves with a confirmation
 */
export function ask(heading, verb, fields, action, dismissal = "Cancel") {
  /** @param {Record<string, string>} values */
  const confirm = async (values) => {
    toast(await action(values));
    dialog.close();
    refresh();
  };
  const dismiss = button(dismissal, () => dialog.close());
  const dialog = modal(
    heading,
    card(heading, form(confirm, ...fields, box("fields", dismiss, submit(verb)))),
  );
  return dialog;
}
