// Partitions and delays of the processes that are ticked.

/** @import { View } from "./api.js" */
import { act, mayAct } from "./controls.js";
import { byId, fill, html } from "./dom.js";

const chosen = byId("chosen");
const delay = /** @type {HTMLInputElement} */ (byId("delay-ms"));

/** Clears the ticks, since the next fault is for other processes. */
function takeChosen() {
  const ticked = [...chosen.querySelectorAll("input")].filter((box) => box.checked);
  for (const box of ticked) box.checked = false;
  return ticked.map((box) => box.value);
}

byId("partition").onclick = () => act("Partition", { action: "partition", processes: takeChosen() });
byId("delay").onclick = () =>
  delay.reportValidity() &&
  act("Delay", { action: "delay", processes: takeChosen(), ms: delay.valueAsNumber });
byId("heal").onclick = () => act("Heal", { action: "heal" });

/** @param {View} view */
export function renderNetwork(view) {
  byId("network").hidden = !mayAct(view);
  const box = (/** @type {{name: string}} */ { name }) =>
    html("label", "", Object.assign(html("input"), { type: "checkbox", value: name }), ` ${name}`);
  fill(chosen, ...(view.topology?.processes ?? []).map(box));
}
