// The sequencer ring, and the last slots by owner.

/** @import { Slot, Topology } from "./api.js" */
import { byId, count, fill, html, svg } from "./dom.js";

const COLOURS = 5;

/** @param {Topology} topology */
const members = (topology) => topology.processes.filter((it) => it.role === "customer").map((it) => it.name);

/**
 * A node's place on the ring, in percent.
 * @param {string} name
 * @param {Topology} topology
 */
export function position(name, topology) {
  const names = members(topology);
  const angle = (2 * Math.PI * names.indexOf(name)) / names.length;
  return [50 + 36 * Math.sin(angle), 52 - 41 * Math.cos(angle)];
}

/**
 * A node's number on its colour.
 * @param {"span" | "li"} tag
 * @param {string} name
 * @param {Topology} topology
 */
export function badge(tag, name, topology) {
  const index = members(topology).indexOf(name);
  return html(tag, `owner owner-${index % COLOURS}`, String(index + 1));
}

/**
 * @param {Topology} topology
 * @param {Slot[]} slots
 */
export function renderRing(topology, slots) {
  const { ring } = topology;
  const points = (ring?.roster ?? []).map((name) => position(name, topology)).join(" ");
  fill(byId("ring"), svg("polygon", { points }));
  fill(byId("epoch"), ring ? `Epoch ${ring.epoch}` : "No ring");
  fill(byId("roster"), ring ? `${ring.roster.length} of ${members(topology).length} nodes` : "");
  const cells = slots.map(({ slot, epoch, owner }) =>
    Object.assign(badge("li", owner, topology), { title: `Slot ${slot}: ${owner}, epoch ${epoch}` }),
  );
  fill(byId("slots"), ...cells);
  const last = slots.at(-1);
  fill(
    byId("slots-caption"),
    last ? `Owners of the last slots, up to ${count(last.slot)}` : "No writes seen yet",
  );
}
