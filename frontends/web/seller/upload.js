// Carries out an import plan. Its keys are hashes of the items, so a repeat doubles no stock.
// It makes the same calls as clients/src/cli/import/apply.rs, under the same keys.

/**
 * @import {Item} from "../api/types.js"
 * @typedef {Omit<Item, "item_id" | "seller_id" | "thumbs_up" | "thumbs_down">} NewItem
 * @typedef {{item: NewItem, idempotency_key: string}} Step
 * @typedef {Record<string, string | string[]>} Edit
 * @typedef {{old: number, new: number, delta: number, idempotency_key: string | null}} Restock
 * @typedef {{item_id: string, label: string, remove: boolean, old?: Edit, new?: Edit, stock?: Restock}} Update
 */
import { call, entriesOf } from "../api/client.js";
import { codeOf, Problem } from "../api/problem.js";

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
  if (!steps.length) return [];
  const before = await listedIds();
  const jobs = steps.map((step) => ({ ...step, id: "" }));
  let pending = jobs;
  for (let round = 0; round < ROUNDS_MAX; round++) {
    await each(pending, async (job) => {
      const key = job.idempotency_key + (job.id && `.${job.id}`);
      job.id = (await call("POST", "/items", job.item, key)).item_id;
      onStep();
    });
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

/**
 * Resolves with the updates that changed something. An earlier run may have applied an export's edit of the stock.
 * @param {Update[]} updates
 * @param {() => void} onStep
 */
export async function update(updates, onStep) {
  const repeated = new Set();
  await each(updates, async (change) => {
    const [path, { stock }] = [`/items/${change.item_id}`, change];
    if (change.remove) await call("DELETE", path);
    // The price goes first, so that no new unit sells at the old one.
    if (change.new) await call("PATCH", path, change.new);
    if (stock && (await restock(path, stock)) === stock.old && stock.idempotency_key && !change.new)
      repeated.add(change);
    onStep();
  });
  return updates.filter((change) => !repeated.has(change));
}

/**
 * Resolves with the stock that the change left, in this run or in the earlier one whose response is replayed.
 * @type {(path: string, change: Restock) => Promise<number>}
 */
async function restock(path, { old, delta, idempotency_key: key }) {
  /** @type {(delta: number, key?: string) => Promise<number>} */
  const add = async (delta, key) => (await call("POST", `${path}/units`, { delta }, key)).quantity;
  // A replacement is planned against the stock, so a rerun finds nothing to do, and needs no key.
  if (!key) return add(delta);
  for (let round = -1; ; round++) {
    try {
      if (round < 0) return await add(delta, key);
      // Some of the units to take away were sold, so the rest goes. Even a rest of 0 uses up its key.
      const left = round ? (await call("GET", path)).quantity : old;
      return await add(Math.max(delta, -left), `${key}.${round}`);
    } catch (error) {
      if (codeOf(error) === "insufficient_stock" && round < ROUNDS_MAX - 1) continue;
      if (codeOf(error) !== "idempotency_key_reused") throw error;
      if (round >= 0) return old;
      const detail =
        "this export was already used for another change of an item's stock; export your items again";
      throw new Problem({ code: "", detail });
    }
  }
}

/**
 * Stops at the first failure, once no call is in flight, so that the next plan sees what was applied.
 * @template T
 * @param {T[]} jobs
 * @param {(job: T) => Promise<void>} run
 */
async function each(jobs, run) {
  const width = Math.min(Math.ceil(jobs.length / ROWS_PER_CALL_IN_FLIGHT), IN_FLIGHT_MAX);
  for (let at = 0; at < jobs.length; at += width) {
    const calls = jobs.slice(at, at + width).map(run);
    await Promise.allSettled(calls);
    await Promise.all(calls);
  }
}

async function listedIds() {
  const ids = new Set();
  for await (const item of entriesOf("items")) ids.add(item.item_id);
  return ids;
}
