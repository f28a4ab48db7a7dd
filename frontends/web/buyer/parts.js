// How items appear in several views.

/** @import {Line} from "../api/types.js" */
import { call, newKey } from "../api/client.js";
import { box, h, link } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { money } from "../ui/format.js";
import { toast } from "../ui/messages.js";
import { href, refresh } from "../ui/router.js";

/** @param {Line} line */
export const itemLink = ({ item_id, name }) => link(href("item", { id: item_id }), name, "name");

/**
 * Items have no photos, so each gets its initials on a colour of its own.
 * @param {Line} line
 */
export function monogram({ item_id, name }) {
  const initials = (name.match(/(?<![\p{L}\p{M}'’])\p{L}/gu) ?? [...name]).slice(0, 2).join("");
  const element = h("div", { className: "monogram", ariaHidden: "true" }, initials.toUpperCase());
  const [category, number] = item_id.split("-").map(Number);
  // Steps of the golden angle keep neighbours apart.
  element.style.setProperty("--hue", String((category * 50 + number * 137.5) % 360));
  return element;
}

/** @param {string} total */
export const totalRow = (total) => box("row spread total", h("span", {}, "Total"), money(total));

/** @param {Line} line */
export function feedback({ item_id, name }, scope = "") {
  const buttons = Object.entries({ up: "Like", down: "Dislike" }).map(([vote, text]) => {
    const give = async () => {
      await call("PUT", `/items/${item_id}/feedback`, { vote }, `agora.feedback.${newKey()}`);
      toast(`You ${text.toLowerCase()} ${name}.`);
      refresh();
    };
    return button(text, give, { id: `${vote}-${item_id}-${scope}`, ariaLabel: `${text} ${name}` });
  });
  return box("row tight", ...buttons);
}
