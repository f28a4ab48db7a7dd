// The frontend reads the spreadsheet; this view shows its plan and asks before importing.

/**
 * @typedef {object} Plan
 * @property {import("./upload.js").Step[]} pending
 * @property {import("./upload.js").Update[]} updates
 * @property {number} skipped
 * @property {string[]} notes
 * @property {{row: number, column: string, detail: string}[]} problems
 * @property {number} problem_count
 * @property {boolean} needs_default_quantity
 * @property {boolean} needs_update
 * @property {string | null} stock_question
 *
 * @typedef {object} Job A file with its options.
 * @property {URLSearchParams} options
 * @property {() => Promise<Plan>} plan
 * @property {(option: string, value: string) => Promise<void>} choose checks the file again with one more option
 */
import { call } from "../api/client.js";
import { Problem } from "../api/problem.js";
import { box, card, h, hint, link, title } from "../ui/dom.js";
import { button, form, submit } from "../ui/form.js";
import { capitalized, plural } from "../ui/format.js";
import { table } from "../ui/lists.js";
import { alertBox } from "../ui/messages.js";
import { optionFields, readOptions } from "./import-options.js";
import { additions, changes } from "./import-plan.js";
import { update, upload } from "./upload.js";

const FILE_MEBIBYTES = 4;
const EXAMPLE = "name,category,keywords,condition,price,quantity\nDesk lamp,3,lamp light,new,24.90,10";

/** @type {import("../ui/router.js").View} */
export async function importer() {
  const result = box("");
  const picker = h("input", { type: "file", required: true });
  const chooser = form(
    async (values) => {
      result.replaceChildren();
      const options = readOptions(values);
      const file = await read(picker.files?.[0]);
      const place = box("");
      /** @type {Job} */
      const job = {
        options,
        plan: () => call("POST", `/import-plan?${options}`, file),
        async choose(option, value) {
          options.set(option, value);
          const input = chooser.querySelector(`[name=${option}]`);
          if (input instanceof HTMLInputElement) input.checked = true;
          replace(place, outcome(await job.plan(), job));
        },
      };
      result.replaceChildren(place);
      place.append(outcome(await job.plan(), job));
      result.scrollIntoView({ block: "nearest" });
    },
    h("label", {}, "CSV file", picker),
    ...optionFields(),
    box("row", submit("Check file")),
  );
  // Not on `change`, which comes as the pointer goes down elsewhere: the page would shrink under the click.
  chooser.oninput = () => result.replaceChildren();
  const help = card(
    "Format",
    h(
      "p",
      {},
      "Product exports of Shopify, WooCommerce and Magento import as they are, though many need a default quantity. Each variant becomes an item.",
    ),
    h("p", {}, "A spreadsheet of your own can look like this:"),
    h("pre", {}, EXAMPLE),
    hint(
      "Save your spreadsheet as CSV, with commas, semicolons or tabs. Items that you already sell stay as they are unless you update them, so you can repeat an interrupted import.",
    ),
  );
  return [title("Import"), box("columns even", box("card", chooser), help), result];
}

/**
 * A copy, because a file that was edited after it was chosen would fail like a lost connection.
 * @param {File} [file]
 */
async function read(file) {
  if (file && file.size > FILE_MEBIBYTES << 20) {
    throw new Problem({
      code: "",
      detail: `the limit is ${FILE_MEBIBYTES} MiB: split the file, or use “agora seller import”`,
    });
  }
  const bytes = await file?.arrayBuffer().catch(() => undefined);
  if (!bytes)
    throw new Problem({ code: "", detail: "the file has changed or cannot be read; choose it again" });
  return new Blob([bytes]);
}

/**
 * Moves the focus to the new content, since the button that had it is gone.
 * @type {(place: Element, content: HTMLElement) => void}
 */
function replace(place, content) {
  place.replaceChildren(Object.assign(content, { tabIndex: -1 }));
  content.focus({ preventScroll: true });
  content.scrollIntoView({ block: "start" });
}

/** @type {(plan: Plan, job: Job) => HTMLElement} */
function outcome(plan, job) {
  if (plan.stock_question) {
    const keep = button("Keep all stock", () => job.choose("stock", "keep"));
    const set = button("Set the stock", () => job.choose("stock", "set"));
    return card("Replace the stock?", h("p", {}, plan.stock_question), box("row", keep, set));
  }
  if (!plan.problem_count || job.options.has("skip_invalid")) return preview(plan, job);
  const alert = alertBox(`The file has ${plural(plan.problem_count, "problem")}. Nothing was imported.`);
  return box("card stack", alert, ...problemList(plan, job));
}

/** @param {Job} job */
const offerUpdate = (job) =>
  box(
    "row",
    "The file has items that you already sell.",
    button("Check it as an update", () => job.choose("update", "true"), { className: "primary" }),
  );

/** @type {(plan: Plan, job: Job) => import("../ui/dom.js").Child[]} */
function problemList({ problems, problem_count, needs_default_quantity, needs_update }, job) {
  const rows = problems.map(({ row, column, detail }) => [`Row ${row}`, column, detail]);
  return [
    needs_update && offerUpdate(job),
    needs_default_quantity &&
      !needs_update &&
      h("p", {}, "Some rows do not track their stock. Enter a default quantity, and check the file again."),
    table(["Where", "Column", "Problem"], rows),
    problem_count > rows.length && hint(`And ${problem_count - rows.length} more.`),
  ];
}

/** @type {(plan: Plan, verbs: string[], kept?: number) => string} */
function summary({ pending, updates }, verbs, kept = 0) {
  const removed = updates.filter(({ remove }) => remove).length;
  const counts = [pending.length - kept, updates.length - removed, removed];
  const parts = counts.flatMap((count, at) => (count ? `${verbs[at]} ${plural(count, "item")}` : []));
  return capitalized(parts.join(", ") || "nothing was changed");
}

/** @type {(plan: Plan, job: Job) => HTMLElement} */
function preview(plan, job) {
  const { pending, updates, skipped, problem_count } = plan;
  const leftOut =
    problem_count > 0 && card(`Left out: ${plural(problem_count, "problem")}`, ...problemList(plan, job));
  const notes = [
    skipped > 0 && hint(`Already listed, and left unchanged: ${skipped}.`),
    ...plan.notes.map(hint),
  ];
  const max = pending.length + updates.length;
  if (!max) {
    // Only an update compares the quantities.
    const mayUpdate = skipped > 0 && !plan.needs_update && !job.options.has("update");
    return box("stack", card("Nothing to import", ...notes, mayUpdate && offerUpdate(job)), leftOut);
  }
  const progress = h("progress", { max, value: 0, hidden: true, ariaLabel: "Import progress" });
  const run = async () => {
    Object.assign(progress, { hidden: false, value: 0 });
    // The preview may be old, and only what it shows may be applied.
    const now = await job.plan();
    if (JSON.stringify([now.pending, now.updates]) !== JSON.stringify([pending, updates])) {
      const alert = alertBox("Your items have changed since this plan was shown. Check the new one.");
      return replace(view, box("stack", alert, outcome(now, job)));
    }
    const updated = await update(updates, () => progress.value++);
    const edited = await upload(pending, () => progress.value++);
    const kept = edited.length
      ? `Imported earlier and edited since, so left unchanged: ${edited.join(", ")}. `
      : "";
    const done = summary({ ...plan, updates: updated }, ["imported", "updated", "removed"], edited.length);
    const text = `${done}. ${kept}`;
    element.replaceWith(h("p", { className: "success", role: "status" }, text, link("#/", "See your items")));
  };
  const element = card(
    "Ready to import",
    changes(updates),
    additions(pending),
    ...notes,
    form(run, box("row", submit(summary(plan, ["import", "update", "remove"])), progress)),
  );
  const view = box("stack", element, leftOut);
  return view;
}
