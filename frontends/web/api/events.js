// Follows the seller's order events by long polls. `EventSource` can't send the session's token.

/** @import {SaleEvent} from "./types.js" */
import { poll } from "./client.js";
import { sleep } from "./failover.js";
import { codeOf, Problem } from "./problem.js";
import { isSignedIn } from "./storage.js";

const WAIT_S = 20;
/** The wait while the page shows something that will change without an event. */
const UNSETTLED_WAIT_S = 3;
const EVENTS_MAX = 100;
/** The pause between polls, which turns a burst of events into one update. */
const PAUSE_MS = 1_000;
const BACKOFF_MAX_MS = 60_000;

/**
 * Calls `update` whenever the sales may have changed, until the page is left. It must read them again, and
 * show them unless `stopped` is aborted. It is repeated if it fails, or if it resolves with "unsettled".
 * @param {(events: SaleEvent[], stopped: AbortSignal) => Promise<"settled" | "unsettled">} update
 * @param {AbortSignal} left
 */
export function followEvents(update, left) {
  let cursor = "now";
  let isSettled = true;
  /** @type {AbortController | undefined} */
  let running;

  /** @param {AbortSignal} stopped */
  async function step(stopped) {
    const isStart = cursor === "now";
    const wait = isStart ? 0 : isSettled ? WAIT_S : UNSETTLED_WAIT_S;
    /** @type {{events: SaleEvent[], next_cursor: string}} */
    const { events, next_cursor } = await poll("/events", { cursor, limit: `${EVENTS_MAX}` }, wait, stopped);
    if (events.length === EVENTS_MAX) {
      // One read of the sales replaces a backlog of any length.
      cursor = "now";
      return;
    }
    // The sales are read after the cursor was taken, so no change falls between the two.
    if (isStart || events.length || !isSettled) isSettled = (await update(events, stopped)) === "settled";
    if (!stopped.aborted) cursor = next_cursor;
  }

  /** @param {AbortSignal} stopped */
  async function run(stopped) {
    for (let failures = 0; !stopped.aborted; ) {
      try {
        await step(stopped);
        failures = 0;
      } catch (error) {
        if (codeOf(error) === "cursor_expired") cursor = "now";
        else if (!(error instanceof Problem)) reportError(error);
        failures++;
      }
      await sleep(Math.min(PAUSE_MS * 2 ** failures, BACKOFF_MAX_MS) * (1 - Math.random() / 2));
    }
  }

  // A browser has six connections to a host for all its tabs, so a hidden tab must not hold one.
  function startOrStop() {
    if (left.aborted || document.hidden || !isSignedIn()) {
      running?.abort();
      running = undefined;
    } else if (!running) {
      running = new AbortController();
      run(running.signal);
    }
  }

  for (const type of ["visibilitychange", "sessionchange", "storage"])
    addEventListener(type, startOrStop, { signal: left });
  left.addEventListener("abort", startOrStop);
  startOrStop();
}
