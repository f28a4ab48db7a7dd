// The delivery address of the checkout form.

/** @import {Address} from "../api/types.js" */
import { box } from "../ui/dom.js";
import { field, textArea } from "../ui/form.js";

const PREFIX = "ship_to.";
const OPTIONAL = { required: false, placeholder: "Optional" };

/** @type {(label: string, name: string, token: AutoFillField, properties?: object) => HTMLElement} */
const part = (label, name, token, properties) =>
  field(label, PREFIX + name, { autocomplete: /** @type {AutoFill} */ (`shipping ${token}`), ...properties });

export const addressFields = () => [
  part("Full name", "name", "name"),
  textArea("Street address", `${PREFIX}street`, { autocomplete: "shipping street-address", required: true }),
  box(
    "fields",
    part("City", "city", "address-level2"),
    part("Postal code", "postal_code", "postal-code", { required: false }),
  ),
  box(
    "fields",
    part("State or region", "region", "address-level1", OPTIONAL),
    part("Country", "country", "country-name"),
  ),
  part("Phone or email", "contact", "tel", OPTIONAL),
];

/** @type {(values: Record<string, string>) => Address} */
export const readAddress = (values) =>
  Object.fromEntries(
    Object.entries(values)
      .filter(([name]) => name.startsWith(PREFIX))
      .map(([name, value]) => [name.slice(PREFIX.length), value.trim()]),
  );
