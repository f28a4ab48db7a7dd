// Why each term and epoch began, newest first.

/** @import { Era, View } from "./api.js" */
import { byId, count, fill, html } from "./dom.js";

/** @param {View} view */
export function renderEras({ eras: { terms, epochs } }) {
  list(
    "terms",
    terms.map((era) => entry(era, "Term", `won by ${era.leader}`)),
  );
  list(
    "epochs",
    epochs.map((era) => {
      const from = era.first_slot === null ? "" : `, from slot ${count(era.first_slot)}`;
      return entry(era, "Epoch", `coordinated by ${era.leader}${from}`);
    }),
  );
}

/**
 * @param {string} id
 * @param {HTMLElement[]} entries
 */
function list(id, entries) {
  fill(
    byId(id),
    ...(entries.length ? entries.reverse() : [html("li", "muted", `No node reports its ${id}`)]),
  );
}

/**
 * @param {Era} era
 * @param {string} kind
 * @param {string} who
 */
function entry({ number, reason, left_out }, kind, who) {
  const why = reason ? `Began because ${reason}.` : "No running node knows why it began.";
  const absent = left_out.length ? ` Left out: ${left_out.join(", ")}.` : "";
  return html(
    "li",
    "",
    html("b", "", `${kind} ${number}`),
    html("span", "muted", ` ${who}`),
    html("p", "", why + absent),
  );
}
