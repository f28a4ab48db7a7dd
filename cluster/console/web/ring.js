// The roster, drawn as a ring, and the last slots by owner.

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

/** @param {number} epoch */
const boundary = (epoch) => html("li", "boundary", html("b", "", `Epoch ${epoch}`));

/**
 * @param {Topology} topology
 * @param {Slot[]} slots
 */
export function renderRing(topology, slots) {
  const { ring } = topology;
  const points = (ring?.roster ?? []).map((name) => position(name, topology)).join(" ");
  fill(byId("ring"), svg("polygon", { points }));
  fill(byId("epoch"), ring ? `Epoch ${ring.epoch}` : "No roster");
  fill(byId("roster"), ring ? `Roster: ${ring.roster.length} of ${members(topology).length}` : "");
  const cells = slots.flatMap(({ slot, epoch, owner }, index) => {
    const [cell, before] = [badge("li", owner, topology), slots[index - 1]];
    cell.title = `Slot ${slot}: ${owner}, epoch ${epoch}`;
    if (before && before.epoch !== epoch) return [boundary(epoch), cell];
    return before && before.slot + 1 < slot ? [html("li", "muted", "…"), cell] : [cell];
  });
  const last = slots.at(-1);
  if (ring && last && last.epoch < ring.epoch) cells.push(boundary(ring.epoch));
  fill(byId("slots"), ...cells);
  fill(byId("slots-caption"), last ? `Slot owners, up to ${count(last.slot)}` : "No writes seen yet");
}
