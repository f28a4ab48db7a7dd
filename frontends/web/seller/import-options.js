// The import form's options, and the query of `POST /import-plan` that they make.
// Problems and notes quote these labels, from clients/catalog/src/interface.rs.

import { box, h, hint } from "../ui/dom.js";
import { checkbox, field, select, suggestions, textArea } from "../ui/form.js";
import { count } from "../ui/typed.js";

const ENCODINGS = [
  "utf-8",
  "windows-1250",
  "windows-1251",
  "windows-1252",
  "shift_jis",
  "gbk",
  "big5",
  "euc-kr",
];
/** @type {Record<string, string>} */
const COLUMNS = {
  title: "Title",
  price: "Price",
  sale_price: "Sale price",
  on_sale: "Sale yes/no",
  sale_starts: "Sale start",
  sale_ends: "Sale end",
  currency: "Currency",
  status: "Status",
  quantity: "Quantity",
  category: "Category",
  sku: "SKU",
  description: "Description",
  tags: "Tags",
  brand: "Brand",
  image_url: "Picture",
  option: "Variant option",
  item_id: "Item id",
};
const ENDING_SALES = { "": "Report as a problem", regular: "Regular price", sale: "Sale price, for good" };

export function optionFields() {
  const detected = { required: false, placeholder: "Detected" };
  const columns = Object.entries(COLUMNS).map(([name, label]) =>
    field(`${label} column`, `map.${name}`, detected),
  );
  return [
    box(
      "fields",
      field("Default quantity", "default_quantity", {
        required: false,
        inputMode: "numeric",
        placeholder: "For untracked stock",
      }),
      suggestions(field("Encoding", "encoding", detected), ENCODINGS),
    ),
    select("Sales that will end", "ending_sales", Object.entries(ENDING_SALES)),
    checkbox("Update items that you already sell", "update"),
    checkbox("Skip rows with problems", "skip_invalid"),
    checkbox("Cut names to 32 characters", "truncate"),
    checkbox("Ignore the file’s currency", "ignore_currency"),
    h(
      "details",
      {},
      h("summary", {}, "Choose columns"),
      hint("Enter the file's header for any column that is not recognized, or a hyphen to ignore a column."),
      box("pairs", ...columns),
      textArea("Columns to ignore", "ignore", { placeholder: "One header on each line" }),
    ),
  ];
}

/** @param {Record<string, string>} values */
export function readOptions(values) {
  const query = new URLSearchParams({ form_labels: "true" });
  for (const flag of ["update", "truncate", "skip_invalid", "ignore_currency"])
    if (values[flag]) query.set(flag, "true");
  if (values.default_quantity.trim())
    query.set("default_quantity", String(count(values, "default_quantity")));
  for (const name of ["encoding", "ending_sales"])
    if (values[name].trim()) query.set(name, values[name].trim());
  for (const name of Object.keys(COLUMNS)) {
    const header = values[`map.${name}`].trim();
    if (header) query.append("map", `${name}=${header === "-" ? "" : header}`);
  }
  for (const header of values.ignore.split("\n"))
    if (header.trim()) query.append("map", `ignore=${header.trim()}`);
  return query;
}
