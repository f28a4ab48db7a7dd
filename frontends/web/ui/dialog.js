// Modal dialogs.

/** @import {Child} from "./dom.js" */
import { box, card, h } from "./dom.js";
import { button, form, submit } from "./form.js";
import { toast } from "./messages.js";
import { refresh } from "./router.js";

/** @type {(label: string, ...children: Child[]) => HTMLDialogElement} */
export function modal(label, ...children) {
  const dialog = h("dialog", { ariaLabel: label }, ...children);
  const opener = document.activeElement?.id;
  dialog.onclose = () => {
    dialog.remove();
    // The view may have been loaded again behind the dialog.
    if (opener && document.activeElement === document.body) document.getElementById(opener)?.focus();
  };
  document.querySelector("main")?.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * A form in a dialog. Once its action was tried, closing it loads the view again: a failed one may have taken effect.
 * @param {string} heading
 * @param {string} verb
 * @param {Child[]} fields
 * @param {(values: Record<string, string>, edited: Set<string>) => Promise<string>} action resolves with a
 *   confirmation. `edited` names the fields that the user typed in, even if they hold their first value again.
 */
export function ask(heading, verb, fields, action, dismissal = "Cancel") {
  const edited = new Set();
  /** @param {Record<string, string>} values */
  async function confirm(values) {
    dialog.addEventListener("close", refresh);
    toast(await action(values, edited));
    if (dialog.open) dialog.close();
    else refresh();
  }
  const dismiss = button(dismissal, () => dialog.close());
  const dialog = modal(
    heading,
    card(heading, form(confirm, ...fields, box("fields", dismiss, submit(verb)))),
  );
  dialog.oninput = ({ target }) => edited.add(/** @type {HTMLInputElement} */ (target).name);
  return dialog;
}
