// The frontend reads the spreadsheet; this view shows its plan and asks before importing.

/**
 * @typedef {object} Plan
 * @property {import("./upload.js").Step[]} pending
 * @property {number} skipped
 * @property {string[]} notes
 * @property {{row: number, column: string, detail: string}[]} problems
 * @property {number} problem_count
 */
import { call } from "../api/client.js";
import { Problem } from "../api/problem.js";
import { box, card, h, hint, link, title } from "../ui/dom.js";
import { form, submit } from "../ui/form.js";
import { capitalized, money, plural } from "../ui/format.js";
import { table } from "../ui/lists.js";
import { alertBox } from "../ui/messages.js";
import { upload } from "./upload.js";

const FILE_MEBIBYTES = 4;
const PREVIEW_ROWS = 10;
const EXAMPLE = "name,category,keywords,condition,price,quantity\nDesk lamp,3,lamp light,new,24.90,10";

/** @type {import("../ui/router.js").View} */
export async function importer() {
  const result = box("");
  const picker = h("input", { type: "file", required: true });
  const chooser = form(
    async ({ truncate }) => {
      result.replaceChildren();
      const file = await read(picker.files?.[0]);
      /** @returns {Promise<Plan>} */
      const check = () => call("POST", `/import-plan?truncate=${Boolean(truncate)}`, file);
      const plan = await check();
      result.replaceChildren(plan.problem_count ? problems(plan) : preview(plan, check));
      result.scrollIntoView({ block: "nearest" });
    },
    h("label", {}, "CSV file", picker),
    h(
      "label",
      { className: "row tight" },
      h("input", { type: "checkbox", name: "truncate" }),
      "Cut names to 32 characters",
    ),
    box("row", submit("Check file")),
  );
  chooser.onchange = () => result.replaceChildren();
  const help = card(
    "Format",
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

/** @param {Plan} plan */
function problems({ problems, problem_count }) {
  const rows = problems.map(({ row, column, detail }) => [
    `Row ${row}`,
    column,
    detail.replace("use --truncate", "tick “Cut names”"),
  ]);
  return box(
    "card stack",
    alertBox(`The file has ${plural(problem_count, "problem")}. Nothing was imported.`),
    table(["Where", "Column", "Problem"], rows),
  );
}

/** @type {(plan: Plan, check: () => Promise<Plan>) => HTMLElement} */
function preview({ pending, skipped, notes: remarks }, check) {
  const notes = [
    skipped > 0 && hint(`Already listed, and left unchanged: ${skipped}.`),
    ...remarks.map(hint),
  ];
  if (!pending.length) return card("Nothing to import", ...notes);
  const rows = pending
    .slice(0, PREVIEW_ROWS)
    .map(({ item }) => [
      item.name,
      item.keywords.join(", "),
      capitalized(item.condition),
      String(item.category),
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
    if (plan.problem_count) return element.replaceWith(problems(plan));
    const edited = await upload(plan.pending, () => progress.value++);
    const kept = edited.length
      ? `Imported earlier and edited since, so left unchanged: ${edited.join(", ")}. `
      : "";
    const text = `Imported ${plural(plan.pending.length - edited.length, "item")}. ${kept}`;
    element.replaceWith(h("p", { className: "success", role: "status" }, text, link("#/", "See your items")));
  };
  const element = card(
    "Ready to import",
    table(["Name", "Keywords", "Condition", "Category", "Price", "Quantity"], rows, 3),
    pending.length > PREVIEW_ROWS && hint(`And ${pending.length - PREVIEW_ROWS} more.`),
    ...notes,
    form(run, box("row", submit(`Import ${plural(pending.length, "item")}`), progress)),
  );
  return element;
}
