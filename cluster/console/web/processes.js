// One button for each process, in its tier. Buttons outlive frames, so that they keep the focus.

/** @import { Process, Topology } from "./api.js" */
import { byId, count, fill, html } from "./dom.js";
import { badge, position } from "./ring.js";

export const STATES = {
  up: "● up",
  slow: "◔ slow",
  waiting: "◔ waiting",
  damaged: "✕ corrupt",
  queued: "◔ repair due",
  repairing: "◔ repairing",
  starting: "◔ starting",
  unreachable: "? no reply",
  isolated: "⊘ isolated",
  frozen: "‖ frozen",
  dead: "✕ down",
};

/** @type {Map<string, HTMLButtonElement>} */
const buttons = new Map();

/**
 * @param {Topology} topology
 * @param {(name: string) => void} onSelect
 */
export function renderProcesses(topology, onSelect) {
  for (const [name, button] of buttons) {
    if (topology.processes.some((process) => process.name === name)) continue;
    button.remove();
    buttons.delete(name);
  }
  for (const process of topology.processes) {
    const { name, role, state } = process;
    const button = buttons.get(name) ?? byId(role).appendChild(html("button", "process"));
    buttons.set(name, button);
    Object.assign(button.dataset, { name, state });
    button.onclick = () => onSelect(name);
    button.ariaHasPopup = "dialog";
    button.classList.toggle("leader", name === topology.leader || name === topology.ledger_leader);
    const parts = [html("b", "", name), html("span", "state", STATES[state])];
    if (role === "product") parts.push(...replication(process, topology));
    if (name === topology.ledger_leader) parts[1].append(" ", html("span", "role", "★ leader"));
    if (role === "customer") {
      const [x, y] = position(name, topology);
      Object.assign(button.style, { left: `${x}%`, top: `${y}%` });
      parts.push(badge("span", name, topology));
      if (state === "up" && name === topology.ring?.next_owner) parts[1].append(" · next");
    }
    fill(button, ...parts);
  }
  const { term, leader } = topology;
  fill(byId("term"), "Raft · ", html("b", "", leader ? `Term ${term}` : "No leader"));
}

/**
 * @param {Process} process
 * @param {Topology} topology
 */
function replication({ name, raft_role, applied, lag }, { leader }) {
  if (applied === null || lag === null) return [];
  const role = raft_role === "leader" ? "stale leader" : (raft_role ?? "");
  return [
    html("span", "role", name === leader ? "★ leader" : role),
    html("span", "lag", name === leader ? `index ${count(applied)}` : `lag ${count(lag)}`),
  ];
}
