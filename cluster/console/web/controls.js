// Everything that acts: a process's dialog, the load, the scenarios and the audit.

/** @import { Process, View } from "./api.js" */
import { send } from "./api.js";
import { byId, fill, html } from "./dom.js";
import { STATES } from "./processes.js";

const STORES = ["product", "customer", "financial"];
/** @type {{action: string, label: string, help: string, demo?: true, fits: (it: Process) => boolean}[]} */
const ACTIONS = [
  { action: "kill", label: "Kill", help: "Crash it with SIGKILL", fits: (it) => it.state !== "dead" },
  { action: "freeze", label: "Freeze", help: "Stop it with its sockets open", fits: (it) => it.pid !== null },
  { action: "resume", label: "Resume", help: "Let it run again", fits: (it) => it.state === "frozen" },
  { action: "restart", label: "Restart", help: "Start it again with its data", fits: () => true },
  { action: "isolate", label: "Isolate", help: "Cut its links", fits: (it) => !it.isolated },
  { action: "reconnect", label: "Reconnect", help: "Undo its partition", fits: (it) => it.isolated },
  {
    action: "wipe",
    label: "Wipe disk",
    help: "Make it rebuild from its peers",
    demo: true,
    fits: (it) => STORES.includes(it.role),
  },
  {
    action: "corrupt",
    label: "Corrupt the disk",
    help: "Flip a bit in its data",
    demo: true,
    fits: (it) => STORES.includes(it.role) && it.state === "up",
  },
];
const CHECKS = [
  ...["No failure", "Kill frontends", "Kill a follower", "Kill the leader", "Kill the sequencer"].map(
    (label, index) => ({
      name: `Scenario ${index + 1}`,
      label: `${index + 1} · ${label}`,
      action: { action: "scenario", number: index + 1 },
    }),
  ),
  { name: "Audit", label: "Run the audit", action: { action: "audit" } },
];

const dialog = /** @type {HTMLDialogElement} */ (byId("dialog"));
const load = /** @type {HTMLInputElement} */ (byId("load"));
let selected = "";
let isDragging = false;

const actionButtons = ACTIONS.map(({ action, label, help }) => {
  const button = html("button", action, html("b", "", label), html("span", "muted", help));
  button.onclick = () => {
    dialog.close();
    act(label, { action, process: selected });
  };
  return byId("actions").appendChild(button);
});
const checks = CHECKS.map(({ name, label, action }) => {
  const [button, result] = [html("button", "", label), html("output")];
  result.ariaLabel = name;
  button.onclick = () => button.ariaDisabled === "true" || act(name, action);
  return { name, button, result, box: byId("checks").appendChild(html("div", "", button, result)) };
});
byId("close").onclick = () => dialog.close();
byId("dismiss").onclick = () => byId("toast").toggleAttribute("hidden", true);
load.oninput = () => {
  isDragging = true;
  fill(byId("customers"), load.value);
};
load.onchange = async () => {
  await act("Setting the load", { action: "load", customers: load.valueAsNumber });
  isDragging = false;
};

/**
 * @param {string} label
 * @param {object} action
 */
export async function act(label, action) {
  byId("toast").hidden = true;
  const failure = await send(action);
  if (failure === null) return;
  fill(byId("failure"), `${label}: ${failure}.`);
  byId("toast").hidden = false;
}

/** @param {View} view */
export const mayAct = (view) => view.mode !== "read-only";

/**
 * @param {string} name
 * @param {View} view
 */
export function select(name, view) {
  selected = name;
  renderDialog(view);
  dialog.showModal();
}

/** @param {View} view */
export function renderControls(view) {
  const isDemo = view.mode === "demo";
  byId("controls").hidden = !mayAct(view);
  byId("load-label").hidden = !isDemo;
  fill(byId("controls-title"), isDemo ? "Failover scenarios" : "Stock, purchases and charges");
  byId("controls-title").setAttribute("href", isDemo ? "manual/console#scenarios" : "manual/console#audit");
  fill(byId("awaited"), isDemo && view.awaited && !view.running ? `Waiting for ${view.awaited}` : "");
  if (!isDragging) load.valueAsNumber = view.customers ?? 0;
  fill(byId("customers"), load.value);
  for (const { name, box, button, result } of checks) {
    box.hidden = !isDemo && name !== "Audit";
    // Unlike `disabled`, this keeps the focus.
    button.ariaDisabled = String(view.running !== null || (name !== "Audit" && view.awaited !== null));
    const finding = view.findings[name];
    if (finding) {
      const [tone, sign] = finding.passed ? ["good", "✓"] : ["fault", "✕"];
      fill(
        result,
        html("b", tone, `${sign} ${finding.headline}`),
        ...finding.detail.split(", ").map((part) => html("span", "", part)),
      );
    } else {
      fill(result, view.running === name ? html("b", "", "Running…") : "Not run yet");
    }
  }
  if (dialog.open) renderDialog(view);
}

/** @param {View} view */
function renderDialog(view) {
  const process = view.topology?.processes.find(({ name }) => name === selected);
  if (!process) return dialog.close();
  const facts = Object.entries({
    State: STATES[process.state],
    Reason: process.reason,
    Repairs: process.repairs ? `${process.repairs} in the last day` : null,
    Role: process.raft_role,
    Address: process.address,
    PID: process.pid,
    Applied: process.applied,
    Lag: process.lag,
  }).filter(([, value]) => value !== null);
  fill(byId("dialog-title"), selected);
  fill(
    byId("facts"),
    ...facts.flatMap(([name, value]) => [html("dt", "muted", name), html("dd", "", `${value}`)]),
  );
  for (const [index, { demo, fits }] of ACTIONS.entries()) {
    const isAllowed = mayAct(view) && process.local && (!demo || view.mode === "demo");
    actionButtons[index].hidden = !(isAllowed && fits(process));
  }
}
