// Draws each frame: health, banners and events here, the rest in their modules.

/** @import { Entry, Frame, Topology, View } from "./api.js" */
import { RECONNECTING, subscribe } from "./api.js";
import { renderCharts } from "./charts.js";
import { mayAct, renderControls, select } from "./controls.js";
import { byId, clock, fill, html } from "./dom.js";
import { renderEras } from "./eras.js";
import { renderLogs } from "./logs.js";
import { renderNetwork } from "./network.js";
import { renderProcesses } from "./processes.js";
import { renderRing } from "./ring.js";

const SIGNS = { fault: "▼", alarm: "✕", good: "✓", info: "•" };

/** @type {Frame | undefined} */
let last;

subscribe(render, markStale);
addEventListener("resize", () => last && renderCharts(last));

/** @param {Frame} frame */
function render(frame) {
  const { view } = frame;
  if (!view.topology) return;
  byId("main").hidden = false;
  byId("stale").hidden = true;
  renderCharts(frame);
  renderHeader(view, view.topology);
  renderOutages(view, view.topology);
  renderProcesses(view.topology, (name) => select(name, view));
  renderRing(view.topology, view.slots);
  renderEras(view);
  renderLogs(view);
  renderNetwork(view);
  renderControls(view);
  renderEvents(frame.events, last?.events.at(-1));
  last = frame;
}

function markStale() {
  const age = last ? `This is the cluster as of ${clock(last.now)}. ` : "";
  fill(byId("stale"), html("b", "", "Connection lost"), age + RECONNECTING);
  byId("stale").hidden = false;
  setHealth("stale", "? Stale data");
}

/**
 * @param {string} level
 * @param {string} text
 */
function setHealth(level, text) {
  if (byId("health").textContent === text) return;
  document.body.dataset.health = level;
  document.title = `${text} · Agora console`;
  fill(byId("health"), text);
}

/**
 * @param {View} view
 * @param {Topology} topology
 */
function renderHeader(view, { processes, outages, alarms }) {
  const up = processes.filter(({ state }) => state === "up" || state === "slow");
  const share = `${up.length} of ${processes.length} up`;
  const isSlow = (/** @type {Topology["processes"][number]} */ { state }) => state === "slow";
  if (outages.length) setHealth("unavailable", `✕ Unavailable · ${share}`);
  else if (up.length < processes.length || alarms.length || view.faults.length)
    setHealth("degraded", `▲ Degraded, but serving · ${share}`);
  // A launched process is slow only once it has failed a probe, as it does when its repair begins.
  else if (up.every(isSlow) || up.some((it) => isSlow(it) && it.pid))
    setHealth("degraded", "◔ Waiting for responses");
  else setHealth("healthy", `✓ Healthy · ${share}`);
  fill(
    byId("hint"),
    `Cluster ${view.cluster} · ${mayAct(view) ? "Click a process to break it" : "Read-only"}`,
  );
  byId("messages-link").hidden = !mayAct(view);
  byId("messages-link").setAttribute("href", `messages${location.search}`);
  for (const role of ["buyer", "seller"]) {
    const [link, frontend] = [byId(`${role}-link`), up.find((process) => process.role === role)];
    link.hidden = !frontend;
    if (frontend) link.setAttribute("href", frontend.address);
  }
}

/**
 * @param {View} view
 * @param {Topology} topology
 */
function renderOutages(view, { processes, outages, alarms }) {
  const wipeable = processes.filter(({ state }) => state === "damaged" && view.mode === "demo");
  fill(
    byId("outages"),
    ...outages.map((it) => html("p", "banner", html("b", "", `✕ ${it.headline}`), it.remedy)),
    ...alarms.map((text) => html("p", "banner", `▲ ${text}`)),
    ...view.faults.map((text) => html("p", "banner", `▲ ${text}.`)),
    ...wipeable.map(({ name }) => html("p", "banner", `In the demo, “Wipe disk” replaces ${name}.`)),
  );
  const roles = outages.map((outage) => outage.role);
  for (const role of ["product", "customer"])
    byId(`${role}-card`).classList.toggle("out", roles.includes(role));
}

/**
 * @param {Entry[]} events
 * @param {Entry} [newestShown]
 */
function renderEvents(events, newestShown) {
  const log = byId("events");
  for (const { at, tone, text } of events.slice(newestShown ? events.indexOf(newestShown) + 1 : 0)) {
    log.prepend(
      html(
        "p",
        "",
        html("time", "muted", clock(at)),
        html("span", tone, SIGNS[tone]),
        html("span", "", text),
      ),
    );
  }
  while (log.childElementCount > events.length) log.lastChild?.remove();
}
