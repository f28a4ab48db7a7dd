import assert from "node:assert/strict";
import { test } from "node:test";
import { money } from "../../../frontends/web/ui/format.js";
import { count, expiry, price } from "../../../frontends/web/ui/typed.js";

const read = (parse, text) => parse({ text }, "text");

test("amounts are read in any locale, and never guessed", () => {
  for (const text of ["1299.5", "$1,299.50", " 1.299,50 € ", "1\u202f299,5", "chf 1'299.50"])
    assert.equal(read(price, text), "1299.50");
  for (const text of ["1,299", "$24.900"]) assert.throws(() => read(price, text), /ambiguous/);
  for (const text of ["", "$", ".", "-1", "1,2,3", "12 50", "1,29.00", "0.125", "1e3", "1.000,000.00"])
    assert.throws(() => read(price, text), /an amount/, text);
  assert.equal(read(count, "1 000"), 1000);
  assert.throws(() => read(count, "1.5"), /whole number/);
  assert.equal(money("99999999.99", 999_999), "$99,999,899,990,000.01");
});

test("an expiry may be short", () => {
  for (const text of ["1/40", "01 / 2040", "0140", "1-2040", "2040-01"])
    assert.equal(read(expiry, text), "01/2040");
  for (const text of ["13/40", "1/204", "40", "2040"])
    assert.throws(() => read(expiry, text), /a month/, text);
});
