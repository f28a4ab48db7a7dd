// Throughput, latency and errors over the last minutes, with faults marked.

/** @import { Frame } from "./api.js" */
import { byId, count, fill, svg } from "./dom.js";

/** @typedef {"calls_per_s" | "p50_ms" | "p99_ms" | "errors"} Series */

const MINUTE_MS = 60_000;
const MINUTES_MAX = 5;
/** Points further apart have no data between them. */
const HOLE_MS = 5000;
const MARGIN = { left: 34, right: 12, top: 10, bottom: 18 };
const compact = new Intl.NumberFormat("en", { notation: "compact" }).format;

/** @param {Frame} frame */
export function renderCharts(frame) {
  const points = frame.points.filter((point) => frame.now - point.at <= MINUTES_MAX * MINUTE_MS);
  const last = points.findLast((point) => frame.now - point.at < HOLE_MS);
  /** @param {?number} [value] */
  const ms = (value) => value?.toFixed(value < 10 ? 1 : 0) ?? "–";
  // Sizes first: reading one after a change would force a layout.
  const [rate, latency, errors] = ["rate-chart", "latency-chart", "error-chart"].map(byId);
  const sizes = [rate, latency, errors].map((element) => element.getBoundingClientRect());
  const shown = { ...frame, points };
  fill(rate, ...chart(shown, ["calls_per_s"], sizes[0]));
  fill(latency, ...chart(shown, ["p99_ms", "p50_ms"], sizes[1]));
  fill(errors, ...chart(shown, ["errors"], sizes[2]));
  fill(byId("rate"), last ? count(last.calls_per_s) : "–");
  fill(byId("p50"), ms(last?.p50_ms));
  fill(byId("p99"), ms(last?.p99_ms));
  fill(byId("errors"), points.length ? count(points.reduce((sum, point) => sum + point.errors, 0)) : "–");
  const isDemo = frame.view.mode === "demo";
  fill(
    byId("source"),
    isDemo ? "Measured by the simulated customers" : "Measured at the frontends; errors are 5xx and 429",
  );
}

/** @param {number[]} values */
function linear(values) {
  const highest = Math.max(2, ...values);
  const step = 2 * 10 ** Math.floor(Math.log10(highest / 2));
  const top = Math.ceil(highest / step) * step;
  return { ticks: [0, top / 2, top], share: (/** @type {number} */ value) => value / top };
}

/**
 * Keeps p50 readable beside a failover's p99.
 * @param {number[]} values
 */
function logarithmic(values) {
  const low = values.some((value) => value < 1) ? -1 : 0;
  const decades = Math.ceil(Math.log10(Math.max(100, ...values))) - low;
  return {
    ticks: Array.from({ length: decades + 1 }, (_, index) => 10 ** (low + index)),
    share: (/** @type {number} */ value) => Math.max(0, Math.log10(value) - low) / decades,
  };
}

/**
 * @param {Frame} frame
 * @param {Series[]} series
 * @param {DOMRect} size
 */
function chart({ now, points, events }, series, { width, height }) {
  const minutes = Math.max(1, Math.ceil((now - (points[0]?.at ?? now)) / MINUTE_MS));
  const values = series.flatMap((name) => points.flatMap((point) => point[name] ?? []));
  const scale = series.includes("p99_ms") ? logarithmic(values) : linear(values);
  const [left, right, top, bottom] = [MARGIN.left, width - MARGIN.right, MARGIN.top, height - MARGIN.bottom];
  const x = (/** @type {number} */ at) => right - ((now - at) / (minutes * MINUTE_MS)) * (right - left);
  const y = (/** @type {number} */ value) => bottom - scale.share(value) * (bottom - top);

  const parts = scale.ticks.flatMap((tick) => [
    svg("path", { class: "grid", d: `M${left} ${y(tick)}H${right}` }),
    svg("text", { x: left - 6, y: y(tick) + 3, "text-anchor": "end" }, compact(tick)),
  ]);
  for (let ago = 0; ago <= minutes; ago += minutes > 2 ? 1 : minutes / 4) {
    const label = minutes > 2 ? `−${ago} min` : `−${ago * 60} s`;
    parts.push(
      svg(
        "text",
        { x: x(now - ago * MINUTE_MS), y: height - 3, "text-anchor": "middle" },
        ago ? label : "now",
      ),
    );
  }
  for (const name of series) {
    const steps = points.map(({ at, [name]: value }, index) => {
      const before = points[index - 1];
      const continues = before && before[name] !== null && at - before.at < HOLE_MS;
      return value === null ? "" : `${continues ? "L" : "M"}${x(at).toFixed(1)} ${y(value).toFixed(1)}`;
    });
    parts.push(svg("path", { class: `line ${name}`, d: steps.join("") }));
  }
  for (const { at, text } of events.filter((event) => event.tone === "fault" && x(event.at) >= left)) {
    parts.push(
      svg("path", { class: "marker", d: `M${x(at)} ${bottom}V${top}l-3 -6h6l-3 6` }, svg("title", {}, text)),
    );
  }
  return parts;
}
