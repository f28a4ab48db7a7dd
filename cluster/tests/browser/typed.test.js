import assert from "node:assert/strict";
import { test } from "node:test";
import { money } from "../../../frontends/web/ui/format.js";
import { count, expiry } from "../../../frontends/web/ui/typed.js";

const read = (parse, text) => parse({ text }, "text");

test("counts are never guessed, and totals are exact", () => {
  for (const text of ["1000", "1 000", "1'000", "１０００", "1000,00"]) assert.equal(read(count, text), 1000);
  for (const text of ["", "1.5", "1.000", "1,000", "-1", "12 50"])
    assert.throws(() => read(count, text), /whole number/, text);
  assert.equal(money("99999999.99", 999_999), "$99,999,899,990,000.01");
});

test("an expiry may be short", () => {
  for (const text of ["1/40", "01 / 2040", "0140", "1-2040", "2040-01"])
    assert.equal(read(expiry, text), "01/2040");
  for (const text of ["13/40", "1/204", "40", "2040"])
    assert.throws(() => read(expiry, text), /a month/, text);
});
