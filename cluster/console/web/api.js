// The console's server: a stream of frames, and actions.

/**
 * @typedef {"up" | "slow" | "waiting" | "damaged" | "queued" | "repairing" | "starting" | "unreachable"
 *   | "isolated" | "frozen" | "dead"} State
 * @typedef {{name: string, role: string, state: State, address: string, pid: ?number, local: boolean,
 *   isolated: boolean, reason: ?string, repairs: ?number, raft_role: ?string, applied: ?number,
 *   lag: ?number}} Process
 * @typedef {{processes: Process[], term: ?number, leader: ?string, ledger_leader: ?string,
 *   ring: ?{epoch: number, roster: string[], next_owner: string},
 *   alarms: string[], outages: {role: string, headline: string, remedy: string}[]}} Topology
 * @typedef {{slot: number, epoch: number, owner: string}} Slot
 * @typedef {{number: number, leader: string, reason: ?string, left_out: string[], first_slot: ?number}} Era
 * @typedef {{term: number, committed: boolean, commands: string}} Cell
 * @typedef {{role: "customer" | "product" | "financial",
 *   nodes: [string, ?Partial<Record<string, Cell>>][]}} GroupLogs
 * @typedef {{cluster: string, mode: "read-only" | "operate" | "demo", topology: ?Topology, slots: Slot[],
 *   customers: ?number, loss_percent: number, running: ?string, awaited: ?string,
 *   eras: {epochs: Era[], terms: Era[]}, logs: GroupLogs[], faults: string[],
 *   findings: Partial<Record<string, {passed: boolean, headline: string, detail: string}>>}} View
 * @typedef {{at: number, tone: "fault" | "alarm" | "good" | "info", text: string}} Entry
 * @typedef {{at: number, calls_per_s: number, errors: number, p50_ms: ?number, p99_ms: ?number}} Point
 * @typedef {{now: number, view: View, events: Entry[], points: Point[]}} Frame
 */

/** The server sends a frame every second. */
const STALE_AFTER_MS = 3000;
const RETRY_MS = 500;
const HISTORY_MAX = 300;

const token = new URLSearchParams(location.search).get("token") ?? "";
const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
export const RECONNECTING =
  "Reconnecting… If agora was started anew, open the URL that it printed, with its token.";
const NO_RESPONSE = "the console does not respond";

/**
 * Follows the stream forever. Each frame is passed on with the whole history.
 * @param {(frame: Frame) => void} onFrame
 * @param {() => void} onStale
 */
export function subscribe(onFrame, onStale) {
  const source = new EventSource(`api/stream?token=${encodeURIComponent(token)}`);
  /** @type {Frame | undefined} */
  let last;
  // EventSource retries by itself, but does not notice a frozen server.
  const reconnect = () => {
    clearTimeout(watchdog);
    source.close();
    onStale();
    setTimeout(() => subscribe(onFrame, onStale), RETRY_MS);
  };
  let watchdog = setTimeout(reconnect, STALE_AFTER_MS);
  source.onerror = reconnect;
  source.onmessage = (message) => {
    clearTimeout(watchdog);
    watchdog = setTimeout(reconnect, STALE_AFTER_MS);
    /** @type {Frame} */
    const frame = JSON.parse(message.data);
    frame.events = [...(last?.events ?? []), ...frame.events].slice(-HISTORY_MAX);
    frame.points = [...(last?.points ?? []), ...frame.points].slice(-HISTORY_MAX);
    last = frame;
    onFrame(frame);
  };
}

/**
 * Resolves when the action is done, with the reason if it failed.
 * @param {object} action
 */
export async function send(action) {
  try {
    const response = await fetch("api/actions", { method: "POST", headers, body: JSON.stringify(action) });
    return response.ok ? null : await response.text();
  } catch {
    return NO_RESPONSE;
  }
}

/**
 * Fetches a diagram, or the reason why there is none. Unlike `fetch`, XMLHttpRequest parses it, which the content
 * security policy forbids a script to do.
 * @param {string} url
 * @param {object} [body]
 * @returns {Promise<SVGSVGElement | string>}
 */
export function fetchDiagram(url, body) {
  const request = new XMLHttpRequest();
  request.open(body ? "POST" : "GET", url);
  for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
  request.send(body && JSON.stringify(body));
  return new Promise((resolve) => {
    request.onloadend = () =>
      resolve(request.responseXML?.querySelector("svg") ?? (request.responseText || NO_RESPONSE));
  });
}
