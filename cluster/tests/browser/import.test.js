// Updating items on the Import page.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { AGORA, launchBrowser, openPage } from "./harness.js";
import { PASSWORD, startShop } from "./shop-cluster.js";
import { press, see, signIn } from "./shop-page.js";

let browser;
let shop;
before(async () => {
  [browser, shop] = await Promise.all([launchBrowser(), startShop()]);
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

const UPDATE = "Update items that you already sell";
const list = (...rows) => ["Title,SKU,Price,Qty,Status", ...rows].join("\n");

/** A seller of two mugs at 5.00 and four jugs at 9.00, on the Import page. */
async function atImport(t) {
  const seller = await shop.user("seller");
  const plan = await seller.call("POST", "/import-plan", list("Mug,M,5,2,", "Jug,J,9,4,"));
  const ids = [];
  for (const { item } of plan.pending) ids.push((await seller.call("POST", "/items", item)).item_id);
  const page = await openPage(t, browser, `${shop.urls.seller[0]}/#/import`);
  await signIn(page, seller);
  const writes = [];
  page.on("request", (request) => {
    if (request.method() !== "GET" && request.url().includes("/v1/items"))
      writes.push(request.postDataJSON());
  });
  const items = async () =>
    (await seller.call("GET", "/items")).items.map((it) => `${it.quantity} ${it.name} ${it.price}`);
  return { page, seller, ids, items, writes };
}

async function check(page, text) {
  const file = { name: "items.csv", mimeType: "text/csv", buffer: Buffer.from(text) };
  await page.getByLabel("CSV file").setInputFiles(file);
  await press(page, "Check file");
}

async function rows(page, name) {
  const region = page.getByRole("region", { name });
  await region.waitFor();
  const cells = (rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent).join("|"));
  return region.locator("tbody tr").evaluateAll(cells);
}

/** The output of `seller items --csv`. */
async function exportOf(seller) {
  const env = { XDG_STATE_HOME: join(dirname(shop.config), seller.username) };
  const run = (...args) =>
    promisify(execFile)(AGORA, ["seller", ...args, "--server", shop.urls.seller[0]], { env });
  const login = run("login", seller.username);
  login.child.stdin.end(`${PASSWORD}\n`);
  await login;
  return (await run("items", "--csv")).stdout;
}

test("one changed price leads to an update, which shows the old and the new price", async (t) => {
  const { page, ids, items } = await atImport(t);
  await check(page, list("Mug,M,0.05,2,", "Jug,J,9,4,"));
  await see(page, `use “${UPDATE}”`);
  await press(page, "Check it as an update");
  assert.deepEqual(await rows(page, "Changed items"), [`Mug (${ids[0]})|Price|$5.00|$0.05`]);
  assert(await page.getByLabel(UPDATE).isChecked());
  assert.deepEqual(await items(), ["2 Mug 5.00", "4 Jug 9.00"]);
  await press(page, "Update 1 item");
  await see(page, "Updated 1 item.");
  assert.deepEqual(await items(), ["2 Mug 0.05", "4 Jug 9.00"]);
});

test("a list of SKUs and prices, or of other quantities, leads to an update too", async (t) => {
  const { page } = await atImport(t);
  await check(page, "sku,price\nM,6");
  await press(page, "Check it as an update");
  await see(page, "$6.00");
  await page.getByLabel(UPDATE).uncheck();
  await check(page, list("Mug,M,5,8,"));
  await press(page, "Check it as an update");
  await see(page, "Replace the stock?");
});

test("the stock is replaced only by choice, and after the price", async (t) => {
  const { page, ids, items, writes } = await atImport(t);
  await page.getByLabel(UPDATE).check();
  const file = list("Mug,M,6,7,", "Jug,J,9,4,draft", "<b>Pot</b> & lid,P,3,1,");
  const [price, removal] = [
    `Mug (${ids[0]})|Price|$5.00|$6.00`,
    `Jug (${ids[1]})|Status|On sale|Removed for good`,
  ];
  await check(page, file);
  await press(page, "Keep all stock");
  assert.deepEqual(await rows(page, "Changed items"), [price, removal]);
  await check(page, file);
  await press(page, "Set the stock");
  assert.deepEqual(await rows(page, "Changed items"), [price, `Mug (${ids[0]})|Stock|2|7`, removal]);
  await press(page, "Import 1 item, update 1 item, remove 1 item");
  await see(page, "Imported 1 item, updated 1 item, removed 1 item.");
  assert.deepEqual(writes.slice(0, 2), [{ price: "6.00" }, { delta: 5 }]);
  assert.deepEqual(await items(), ["7 Mug 6.00", "1 Pot & lid 3.00"]);
});

test("a plan that has changed is shown again, and not applied", async (t) => {
  const { page, seller, ids, items, writes } = await atImport(t);
  await page.getByLabel(UPDATE).check();
  await check(page, "sku,price\nM,6\nJ,9");
  await see(page, "$6.00");
  await seller.call("PATCH", `/items/${ids[1]}`, { price: "90" });
  await press(page, "Update 1 item");
  await see(page, "Your items have changed");
  assert.equal((await rows(page, "Changed items"))[1], `Jug (${ids[1]})|Price|$90.00|$9.00`);
  assert.deepEqual(writes, []);
  await press(page, "Update 2 items");
  await see(page, "Updated 2 items.");
  assert.deepEqual(await items(), ["2 Mug 6.00", "4 Jug 9.00"]);
});

test("an export's edits of the stock apply once, and take no more than is left", async (t) => {
  const { page, seller, ids, items } = await atImport(t);
  const exported = await exportOf(seller);
  const file = exported.replace("5.00,2", "5.00,6").replace("9.00,4", "9.00,0");
  for (const id of ids) await seller.call("POST", `/items/${id}/units`, { delta: -1 });
  await page.getByLabel(UPDATE).check();
  for (const outcome of ["Updated 2 items.", "Nothing was changed."]) {
    await check(page, file);
    await press(page, "Update 2 items");
    await see(page, outcome);
    assert.deepEqual(await items(), ["5 Mug 5.00", "0 Jug 9.00"]);
  }
  await check(page, exported.replace("5.00,2", "5.00,9"));
  await press(page, "Update 1 item");
  await see(page, "export your items again");
});

test("every row of a long plan can be read, a page at a time", async (t) => {
  const { page } = await atImport(t);
  await check(page, list(...Array.from({ length: 250 }, (_, at) => `Cup ${at + 1},C${at},1,1,`)));
  const ends = async () => {
    const names = (await rows(page, "New items")).map((row) => row.split("|")[0]);
    return [names.length, names[0], names.at(-1)];
  };
  assert.deepEqual(await ends(), [100, "Cup 1", "Cup 100"]);
  await press(page, "Next");
  assert.deepEqual(await ends(), [100, "Cup 101", "Cup 200"]);
  await page.getByLabel("Page of new items").selectOption("201–250 of 250");
  assert.deepEqual(await ends(), [50, "Cup 201", "Cup 250"]);
});

test("advice quotes labels that the form has, and leaves the file's text alone", async (t) => {
  const { page } = await atImport(t);
  const headers = "Promo price,Sale,Promo from,Promo until,Währung,Online,Net price,Hidden";
  await check(page, `Title,Price,Qty,${headers}\nCup,9,1,7,yes,2001-01-31,2999-01-31,USD,yes,8,no`);
  await see(page, "Nothing was imported");
  const labels = new Set((await page.locator("table").textContent()).match(/(?<=under “)[^”]+/g));
  assert.equal(labels.size, 8, [...labels].join());
  for (const label of labels) assert.equal(await page.getByLabel(label, { exact: true }).count(), 1, label);
  await check(page, list("Cup,C,--update,1,"));
  await see(page, '"--update"');
});
