// Carries out an import plan. Its keys are hashes of the items, so a repeat doubles no stock.

/**
 * @import {Item} from "../api/types.js"
 * @typedef {Omit<Item, "item_id" | "seller_id" | "thumbs_up" | "thumbs_down">} NewItem
 * @typedef {{item: NewItem, idempotency_key: string}} Step
 */
import { call, entriesOf } from "../api/client.js";
import { Problem } from "../api/problem.js";

/** Leaves room for health probes among a browser's six connections. */
const IN_FLIGHT_MAX = 4;
/** A small file goes row by row, so that its items are numbered in order. */
const ROWS_PER_CALL_IN_FLIGHT = 50;
const ROUNDS_MAX = 100;

/**
 * Resolves with the ids of items that were imported earlier and edited since.
 * @param {Step[]} steps
 * @param {() => void} onStep
 */
export async function upload(steps, onStep) {
  const before = await listedIds();
  const jobs = steps.map((step) => ({ ...step, id: "" }));
  let pending = jobs;
  for (let round = 0; round < ROUNDS_MAX; round++) {
    const width = Math.min(Math.ceil(pending.length / ROWS_PER_CALL_IN_FLIGHT), IN_FLIGHT_MAX);
    for (let at = 0; at < pending.length; at += width) {
      await Promise.all(
        pending.slice(at, at + width).map(async (job) => {
          job.id = (
            await call("POST", "/items", job.item, job.idempotency_key + (job.id && `.${job.id}`))
          ).item_id;
          onStep();
        }),
      );
    }
    // A replayed response may name an item that was removed since. That one is sent again under a new key.
    const listed = await listedIds();
    pending = pending.filter(({ id }) => !listed.has(id));
    if (!pending.length) return jobs.map(({ id }) => id).filter((id) => before.has(id));
  }
  throw new Problem({
    code: "",
    detail: `some items were imported and removed ${ROUNDS_MAX} times in 24 hours`,
  });
}

async function listedIds() {
  const ids = new Set();
  for await (const item of entriesOf("items")) ids.add(item.item_id);
  return ids;
}
