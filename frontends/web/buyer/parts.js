// How items appear in several views.

/** @import {Cart, Line} from "../api/types.js" */
import { call, newKey } from "../api/client.js";
import { withSession } from "../ui/account.js";
import { box, h, link } from "../ui/dom.js";
import { button } from "../ui/form.js";
import { money, nameOf } from "../ui/format.js";
import { toast } from "../ui/messages.js";
import { href, refresh } from "../ui/router.js";

/** @param {Line} line */
export const itemLink = (line) => link(href("item", { id: line.item_id }), nameOf(line), "name");

/** @param {Cart["lines"][number]} line */
export const isShort = ({ quantity, available }) => available < quantity;

/** @param {Cart["lines"][number]} line */
export const shortage = (line) =>
  isShort(line) &&
  h("p", { className: "danger" }, line.available ? `Only ${line.available} left` : "Sold out");

/** @param {string} total */
export const totalRow = (total) => box("row spread total", h("span", {}, "Total"), money(total));

/** @param {Line} line */
export function feedback(line, scope = "") {
  const [item_id, name] = [line.item_id, nameOf(line)];
  const buttons = Object.entries({ up: "Like", down: "Dislike" }).map(([vote, text]) => {
    const give = async () => {
      await call("PUT", `/items/${item_id}/feedback`, { vote }, `agora.feedback.${newKey()}`);
      toast(`You ${text.toLowerCase()} ${name}.`);
      refresh();
    };
    return button(text, () => withSession("Sign in to rate this item.", give), {
      id: `${vote}-${item_id}-${scope}`,
      ariaLabel: `${text} ${name}`,
    });
  });
  return box("row tight", ...buttons);
}
