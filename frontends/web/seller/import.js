// The frontend reads the spreadsheet; this view shows its plan and asks before importing.

/**
 * @typedef {object} Plan
 * @property {import("./upload.js").Step[]} pending
 * @property {number} skipped
 * @property {string[]} notes
 * @property {{row: number, column: string, detail: string}[]} problems
 * @property {number} problem_count
 * @property {boolean} needs_default_quantity
 */
import { call } from "../api/client.js";
import { Problem } from "../api/problem.js";
import { box, card, h, hint, link, title } from "../ui/dom.js";
import { form, submit } from "../ui/form.js";
import { capitalized, money, nameOf, plural } from "../ui/format.js";
import { table } from "../ui/lists.js";
import { alertBox } from "../ui/messages.js";
import { inFormTerms, optionFields, readOptions } from "./import-options.js";
import { upload } from "./upload.js";

const FILE_MEBIBYTES = 4;
const PREVIEW_ROWS = 10;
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
      const check = () => planOf(file, options);
      const plan = await check();
      result.replaceChildren(isRefused(plan, options) ? problems(plan) : preview(plan, options, check));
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
      "Save your spreadsheet as CSV, with commas, semicolons or tabs. Items that you already sell keep their stock, so you can repeat an interrupted import.",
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

/** @type {(file: Blob, options: URLSearchParams) => Promise<Plan>} */
async function planOf(file, options) {
  try {
    return await call("POST", `/import-plan?${options}`, file);
  } catch (error) {
    if (error instanceof Problem) error.message = inFormTerms(error.message);
    throw error;
  }
}

/** @type {(plan: Plan, options: URLSearchParams) => boolean} */
const isRefused = (plan, options) => plan.problem_count > 0 && !options.has("skip_invalid");

/** @param {Plan} plan */
function problemList({ problems, problem_count, needs_default_quantity }) {
  const rows = problems.map(({ row, column, detail }) => [`Row ${row}`, column, inFormTerms(detail)]);
  return [
    needs_default_quantity &&
      h("p", {}, "Some rows do not track their stock. Enter a default quantity, and check the file again."),
    problem_count > 0 && table(["Where", "Column", "Problem"], rows),
    problem_count > rows.length && hint(`And ${problem_count - rows.length} more.`),
  ];
}

/** @param {Plan} plan */
const problems = (plan) =>
  box(
    "card stack",
    alertBox(`The file has ${plural(plan.problem_count, "problem")}. Nothing was imported.`),
    ...problemList(plan),
  );

/** @type {(plan: Plan, options: URLSearchParams, check: () => Promise<Plan>) => HTMLElement} */
function preview(plan, options, check) {
  const { pending, skipped, problem_count } = plan;
  const leftOut =
    problem_count > 0 && card(`Left out: ${plural(problem_count, "problem")}`, ...problemList(plan));
  const notes = [
    skipped > 0 && hint(`Already listed, and left unchanged: ${skipped}.`),
    ...plan.notes.map(inFormTerms).map(hint),
  ];
  if (!pending.length) return box("stack", card("Nothing to import", ...notes), leftOut);
  const rows = pending
    .slice(0, PREVIEW_ROWS)
    .map(({ item }) => [
      nameOf(item),
      item.sku,
      item.category_name ?? String(item.category),
      capitalized(item.condition),
      money(item.price),
      String(item.quantity),
    ]);
  const progress = h("progress", {
    max: pending.length,
    value: 0,
    hidden: true,
    ariaLabel: "Import progress",
  });
  const run = async () => {
    Object.assign(progress, { hidden: false, value: 0 });
    // Planned again, since the preview may be old.
    const plan = await check();
    if (isRefused(plan, options)) return element.replaceWith(problems(plan));
    const edited = await upload(plan.pending, () => progress.value++);
    const kept = edited.length
      ? `Imported earlier and edited since, so left unchanged: ${edited.join(", ")}. `
      : "";
    const text = `Imported ${plural(plan.pending.length - edited.length, "item")}. ${kept}`;
    element.replaceWith(h("p", { className: "success", role: "status" }, text, link("#/", "See your items")));
  };
  const element = card(
    "Ready to import",
    table(["Item", "SKU", "Category", "Condition", "Price", "Quantity"], rows, 2),
    pending.length > PREVIEW_ROWS && hint(`And ${pending.length - PREVIEW_ROWS} more.`),
    ...notes,
    form(run, box("row", submit(`Import ${plural(pending.length, "item")}`), progress)),
  );
  return box("stack", element, leftOut);
}
