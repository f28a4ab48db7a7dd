// A shop that sells in yen: its pages, its import and its command lines.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { AGORA, launchBrowser, openPage } from "./harness.js";
import { startShop } from "./shop-cluster.js";
import { enter, pay, press, see, signIn } from "./shop-page.js";

let browser;
let shop;
before(async () => {
  [browser, shop] = await Promise.all([launchBrowser(), startShop({ currency: "jpy" })]);
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

const list = (rows) => `Title,Price,Currency,Stock\n${rows}`;

async function open(t, role, view) {
  const page = await openPage(t, browser, `${shop.urls[role][0]}/#/${view}`);
  await signIn(page, await shop.user(role));
  return page;
}

async function check(desk, rows) {
  const file = { name: "list.csv", mimeType: "text/csv", buffer: Buffer.from(list(rows)) };
  await desk.getByLabel("CSV file").setInputFiles(file);
  await press(desk, "Check file");
}

test("a list in yen is imported and paid in whole yen", async (t) => {
  const desk = await open(t, "seller", "import");
  await check(desk, "Sencha,2980,JPY,3\nWhisk,1200.5,JPY,3");
  await see(desk, /JPY has no fractions/);
  await check(desk, 'Sencha,"2,980",JPY,3\nWhisk,￥1200,JPY,3');
  await see(desk, /^¥2,980$/);
  await see(desk, /^¥1,200$/);
  await press(desk, "Import 2 items");
  await see(desk, "Imported 2 items");

  const page = await open(t, "buyer", "");
  await enter(page, { "Max price": "$30" });
  await see(page, /in \$, but this shop sells in JPY/);
  await enter(page, { Search: "sencha", "Max price": "¥2,980" });
  // The new results would replace the button, and clear its message.
  await page.getByText("Whisk").waitFor({ state: "detached" });
  await press(page, "Add to cart: Sencha");
  await page.getByRole("status").getByText("Added Sencha").waitFor();
  await page.goto(`${shop.urls.buyer[0]}/#/checkout`);
  await see(page, /^Pay ¥2,980$/);
  await pay(page);
  await see(page, "You paid ¥2,980.");
  assert.doesNotMatch(await page.locator("main").textContent(), /\$/);
});

test("a list in dollars is refused until its currency is ignored", async (t) => {
  const desk = await open(t, "seller", "import");
  await check(desk, "Mug,12.00,USD,3");
  await see(desk, /in USD, but this shop sells in JPY \(shop\.currency.*use “Ignore the file’s currency”/);
  await see(desk, "Nothing was imported");
  await desk.getByLabel("Ignore the file’s currency").check();
  await press(desk, "Check file");
  await see(desk, "Prices in USD are read as JPY, not converted.");
  await see(desk, /^¥12$/);
});

test("a sale that will end needs a choice", async (t) => {
  const desk = await open(t, "seller", "import");
  const buffer = Buffer.from("Title,Price,Sale price,Sale ends,Stock\nKettle,900,700,2060-01-31,3");
  await desk.getByLabel("CSV file").setInputFiles({ name: "list.csv", mimeType: "text/csv", buffer });
  await press(desk, "Check file");
  await see(desk, /choose the price with “Sales that will end”: regular or sale/);
  await desk.getByLabel("Sales that will end").selectOption("regular");
  await press(desk, "Check file");
  await see(desk, /^¥900$/);
});

test("the command line learns the currency without a login", async (t) => {
  const home = await mkdtemp(join(tmpdir(), "agora-currency-"));
  t.after(() => rm(home, { recursive: true }));
  const dryRun = async (rows) => {
    await writeFile(join(home, "list.csv"), list(rows));
    const args = ["seller", "import", "list.csv", "--dry-run", "--server", shop.urls.seller[0]];
    return promisify(execFile)(AGORA, args, { cwd: home, env: { XDG_STATE_HOME: home } });
  };
  assert.match((await dryRun("Sencha,2980,JPY,3")).stdout, /The file is valid/);
  await assert.rejects(dryRun("Mug,12.50,USD,3"), { code: 2, stderr: /this shop sells in JPY/ });
});
