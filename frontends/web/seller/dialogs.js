// The dialogs that change a seller's items.

/** @import {Item} from "../api/types.js" */
import { price } from "../api/amount.js";
import { categories } from "../api/categories.js";
import { call, postStock } from "../api/client.js";
import { ask } from "../ui/dialog.js";
import { box, hint } from "../ui/dom.js";
import { field, select, suggestions, textArea } from "../ui/form.js";
import { money, nameOf, stock } from "../ui/format.js";
import { count, keywords, tags } from "../ui/typed.js";

/** @typedef {Record<string, string>} Values */

const OPTIONAL = { required: false, placeholder: "Optional" };

/** @type {(item?: Item) => Values} */
const valuesOf = (item) => ({
  name: item?.name ?? "",
  title: item?.title ?? "",
  description: item?.description ?? "",
  image_url: item?.image_url ?? "",
  sku: item?.sku ?? "",
  keywords: item?.keywords.join(", ") ?? "",
  tags: item?.tags?.join(", ") ?? "",
  price: item?.price ?? "",
  condition: item?.condition ?? "new",
});

/** @type {(values: Values, ...more: HTMLElement[]) => HTMLElement[]} */
function itemFields(values, ...more) {
  /** @type {typeof field} */
  const filled = (label, name, properties) => field(label, name, { value: values[name], ...properties });
  return [
    box(
      "fields",
      filled("Name", "name", { placeholder: "Up to 32 characters" }),
      filled("SKU", "sku", OPTIONAL),
    ),
    filled("Title", "title", { required: false, placeholder: "Optional: shown instead of the name" }),
    box(
      "fields",
      filled("Price", "price", { inputMode: "decimal", placeholder: money("0.00") }),
      select("Condition", "condition", Object.entries({ new: "New", used: "Used" }), values.condition),
    ),
    ...more,
    textArea("Description", "description", { value: values.description, rows: 3, placeholder: "Optional" }),
    filled("Picture URL", "image_url", { ...OPTIONAL, inputMode: "url", maxLength: 4_096 }),
    box(
      "fields",
      filled("Tags", "tags", { required: false, maxLength: 8_192, placeholder: "red, on sale" }),
      filled("Keywords", "keywords", { required: false, placeholder: "Five, of 8 letters" }),
    ),
  ];
}

/** @param {Values} values */
const readItem = async (values, hasPrice = true) => ({
  name: values.name.trim(),
  title: values.title.trim(),
  description: values.description.trim(),
  image_url: values.image_url.trim(),
  sku: values.sku.trim(),
  keywords: keywords(values.keywords),
  tags: tags(values.tags),
  price: hasPrice ? await price(values, "price") : "",
  condition: values.condition,
});

/** @param {{quantity: number, isRetry: boolean}} outcome */
const stockNow = ({ quantity, isRetry }) =>
  `${stock(quantity)}.${isRetry ? " This repeated an interrupted change, which counts only once." : ""}`;

export async function newItem() {
  const names = (await categories()).map(({ name }) => name);
  const placement = box(
    "fields",
    suggestions(field("Category", "category", { required: false, placeholder: "Name or number" }), names),
    field("Quantity", "quantity", { value: "1", inputMode: "numeric" }),
  );
  const dialog = ask("New item", "List item", itemFields(valuesOf(), placement), async (values) => {
    const category = values.category.trim() || "Uncategorized";
    const isNumber = /^\d+$/.test(category) && !names.includes(category);
    const given = Object.entries(await readItem(values)).filter(
      ([name, value]) => value.length || name === "keywords",
    );
    const listed = await postStock("/items", {
      ...Object.fromEntries(given),
      ...(isNumber ? { category: Number(category) } : { category_name: category }),
      quantity: count(values, "quantity"),
    });
    return `Listed ${values.name}: ${stockNow(listed)}`;
  });
  dialog.className = "wide";
}

/** @param {Item} item */
export function editItem(item) {
  // The category is part of the item's id, and its first name is final.
  const category = item.category_name
    ? hint(`Category: ${item.category_name}`)
    : field(`Name of category ${item.category}`, "category_name", OPTIONAL);
  const dialog = ask("Edit item", "Save", itemFields(valuesOf(item), category), async (values, edited) => {
    // Sending untouched fields would undo changes made elsewhere.
    const read = await readItem(values, edited.has("price"));
    const changes = Object.entries(read).filter(([name]) => edited.has(name));
    if (values.category_name?.trim()) changes.push(["category_name", values.category_name.trim()]);
    if (!changes.length) return "Nothing was changed.";
    await call("PATCH", `/items/${item.item_id}`, Object.fromEntries(changes));
    return `Saved ${values.name}.`;
  });
  dialog.className = "wide";
}

/** @param {Item} item */
export function changeStock(item) {
  const name = nameOf(item);
  const fields = [
    hint(`${name}: ${stock(item.quantity)}`),
    box(
      "fields",
      field("Units", "delta", { inputMode: "numeric" }),
      select("Action", "action", Object.entries({ add: "Add", take: "Take off sale" })),
    ),
  ];
  ask("Change stock", "Update stock", fields, async (values) => {
    const delta = count(values, "delta") * (values.action === "add" ? 1 : -1);
    const changed = await postStock(`/items/${item.item_id}/units`, { delta });
    return `${name}: ${stockNow(changed)}`;
  });
}

/** @param {Item} item */
export function removeItem(item) {
  const name = nameOf(item);
  ask(
    `Remove ${name}?`,
    "Remove item",
    [hint("Buyers will no longer find it. Its sales and ratings stay.")],
    async () => {
      await call("DELETE", `/items/${item.item_id}`);
      return `Removed ${name}.`;
    },
  );
}
