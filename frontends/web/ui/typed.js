// Form fields as people type them, by the rules of the command line. Ambiguous input is refused.

import { Problem } from "../api/problem.js";
import { currency } from "../api/settings.js";
import { currencyPrefix } from "./format.js";

/** @typedef {Record<string, string>} Values */

const SHOWN_SIGN = currencyPrefix.trim().replace(/[$.]/g, "\\$&");
// `CA$` and `CN¥` may be typed without their letters. As in the command line, a shop in USD takes other signs too.
const OWN_SIGNS = `${currency}|${SHOWN_SIGN}|[${currencyPrefix.trim().replace(/[A-Z]/g, "")}]`;
const SIGNS = currency === "USD" ? "US\\$|USD|EUR|GBP|CHF|JPY|INR|[$€£¥₹]" : OWN_SIGNS;
const CURRENCY = new RegExp(`^(${SIGNS})|(${SIGNS})$`, "i");
const PLAIN = /^(?<whole>\d*)([.,](?<fraction>\d*))?$/;
const GROUPED =
  /^(?<whole>[1-9]\d{0,2}(?<mark>[,.\s'’])\d{3}(\k<mark>\d{3})*)((?!\k<mark>)[.,](?<fraction>\d*))?$/;

/** @type {(field: string, detail: string) => Problem} */
const invalid = (field, detail) => new Problem({ code: "invalid_field", field, detail });

/** @type {(text: string, field: string) => {whole: string, fraction: string} | undefined} */
function decimal(text, field) {
  const bare = text.normalize("NFKC").trim().replace(/^\+/, "");
  const [plain, grouped] = [PLAIN, GROUPED].map((pattern) => pattern.exec(bare)?.groups);
  if (plain && grouped)
    throw invalid(field, `${bare} is ambiguous: write ${bare.replace(/\D/, "")} for thousands`);
  const parts = plain ?? grouped;
  if (!parts || !/\d/.test(bare)) return undefined;
  return {
    whole: parts.whole.replace(/\D/g, "") || "0",
    fraction: (parts.fraction ?? "").replace(/0+$/, ""),
  };
}

/** @type {(values: Values, field: string) => string} `24.90`, `$24.90`, `24,90 €`, `1.299,00` */
export function price(values, field) {
  const number = decimal(values[field].trim().replace(CURRENCY, ""), field);
  if (!number || number.fraction.length > 2)
    throw invalid(field, `enter an amount like 12.34, in ${currency}`);
  return `${number.whole}.${number.fraction.padEnd(2, "0")}`;
}

/** @type {(values: Values, field: string) => number} */
export function count(values, field) {
  const number = decimal(values[field], field);
  if (!number || number.fraction) throw invalid(field, "enter a whole number, like 3");
  return Number(number.whole);
}

/** @type {(values: Values, field: string) => string} `12/40`, `1-2040`, `1240`, `2040-12` */
export function expiry(values, field) {
  const text = values[field].trim().replace(/^(\d{4})[-/](\d\d?)$/, "$2/$1");
  const [, month, year] = /^(0?[1-9]|1[0-2])[\s/.-]*(?:20)?(\d\d)$/.exec(text) ?? [];
  if (!year) throw invalid(field, "enter a month and a year, like 12/40");
  return `${month.padStart(2, "0")}/20${year}`;
}

/** @param {string} text words between commas, or else between spaces */
export const keywords = (text) =>
  text
    .split(/[,;]/.test(text) ? /[,;]/ : /\s/)
    .map((word) => word.trim())
    .filter(Boolean);

/** @param {string} text phrases between commas */
export const tags = (text) => keywords(`${text},`);
