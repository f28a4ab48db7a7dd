// The dialogs that change a seller's items.

/** @import {Item} from "../api/types.js" */
import { call, postOnce } from "../api/client.js";
import { box, card, h, hint } from "../ui/dom.js";
import { button, field, form, select, submit } from "../ui/form.js";
import { stock } from "../ui/format.js";
import { toast } from "../ui/messages.js";
import { refresh } from "../ui/router.js";
import { count, keywords, price } from "../ui/typed.js";

/**
 * @param {string} heading
 * @param {string} verb
 * @param {HTMLElement[]} fields
 * @param {(values: Record<string, string>) => Promise<string>} action resolves with a confirmation
 */
function open(heading, verb, fields, action) {
  const dialog = h("dialog", { ariaLabel: heading });
  dialog.onclose = () => dialog.remove();
  /** @param {Record<string, string>} values */
  const confirm = async (values) => {
    toast(await action(values));
    dialog.close();
    refresh();
  };
  dialog.append(
    card(
      heading,
      form(
        confirm,
        ...fields,
        box(
          "fields",
          button("Cancel", () => dialog.close()),
          submit(verb),
        ),
      ),
    ),
  );
  document.querySelector("main")?.append(dialog);
  dialog.showModal();
}

/** @param {Item} [item] */
const detailFields = (item) => [
  field("Name", "name", { value: item?.name ?? "" }),
  field("Keywords", "keywords", {
    value: item?.keywords.join(", ") ?? "",
    required: false,
    placeholder: "Up to five, of eight letters each",
  }),
  box(
    "fields",
    field("Price", "price", { value: item?.price ?? "", inputMode: "decimal", placeholder: "$0.00" }),
    select("Condition", "condition", { new: "New", used: "Used" }, item?.condition),
  ),
];

/** @param {Record<string, string>} values */
const readDetails = (values) => ({
  name: values.name.trim(),
  keywords: keywords(values.keywords),
  price: price(values, "price"),
  condition: values.condition,
});

export function newItem() {
  const numeric = { value: "1", inputMode: "numeric" };
  const fields = [
    ...detailFields(),
    box("fields", field("Category number", "category", numeric), field("Quantity", "quantity", numeric)),
  ];
  open("New item", "List item", fields, async (values) => {
    const item = {
      ...readDetails(values),
      category: count(values, "category"),
      quantity: count(values, "quantity"),
    };
    const listed = await postOnce("/items", item);
    return `Listed ${item.name}: ${stock(listed.quantity)}.`;
  });
}

/** @param {Item} item */
export function editItem(item) {
  /** @type {Record<string, unknown>} */
  const shown = { ...item, keywords: item.keywords.join(", ") };
  open("Edit item", "Save", detailFields(item), async (values) => {
    // Sending untouched fields would undo changes made elsewhere.
    const changes = Object.entries(readDetails(values)).filter(([name]) => values[name] !== shown[name]);
    if (changes.length) await call("PATCH", `/items/${item.item_id}`, Object.fromEntries(changes));
    return `Saved ${values.name}.`;
  });
}

/** @param {Item} item */
export function changeStock({ item_id, name, quantity }) {
  const fields = [
    hint(`${name}: ${stock(quantity)}`),
    box(
      "fields",
      field("Units", "delta", { inputMode: "numeric" }),
      select("Action", "action", { add: "Add", take: "Take off sale" }),
    ),
  ];
  open("Change stock", "Update stock", fields, async (values) => {
    const delta = count(values, "delta") * (values.action === "add" ? 1 : -1);
    const changed = await postOnce(`/items/${item_id}/units`, { delta });
    return `${name}: ${stock(changed.quantity)}.`;
  });
}

/** @param {Item} item */
export function removeItem({ item_id, name }) {
  open(
    `Remove ${name}?`,
    "Remove item",
    [hint("Buyers will no longer find it. Its sales and ratings stay.")],
    async () => {
      await call("DELETE", `/items/${item_id}`);
      return `Removed ${name}.`;
    },
  );
}
