// Form fields as people type them, by the rules of the command line. Ambiguous input is refused.

import { Problem } from "../api/problem.js";

/** @typedef {Record<string, string>} Values */

/** @type {(field: string, detail: string) => Problem} */
const invalid = (field, detail) => new Problem({ code: "invalid_field", field, detail });

/** @type {(values: Values, field: string) => number} `12`, `12.00`, `1 200` */
export function count(values, field) {
  const text = values[field].normalize("NFKC").trim();
  const [, whole] =
    /^\+?(\d+|\d{1,3}(?:(?:[\s'’]\d{3})+|(?:[.,]\d{3}){2,}))(?:[.,]0{0,2})?$/.exec(text) ?? [];
  if (!whole) throw invalid(field, "enter a whole number, like 3 or 1200");
  return Number(whole.replace(/\D/g, ""));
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
