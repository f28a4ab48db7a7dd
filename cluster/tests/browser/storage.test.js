// The pages in a browser that blocks cookies, and in one whose local storage is full.

import assert from "node:assert/strict";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";
import { browserOptions, eventually, freePorts, launchBrowser, openPage, startAgora } from "./harness.js";
import { startShop } from "./shop-cluster.js";
import { enter, follow, pay, press, see, signIn } from "./shop-page.js";

let shop;
before(async () => {
  shop = await startShop();
});
after(() => shop?.stop());

/** Chromium's own setting, which also takes away more than local storage. It needs a profile on disk. */
async function openWithCookiesBlocked(t, url) {
  const profile = await mkdtemp(join(tmpdir(), "agora-profile-"));
  const preferences = { profile: { default_content_setting_values: { cookies: 2 } } };
  await mkdir(join(profile, "Default"));
  await writeFile(join(profile, "Default", "Preferences"), JSON.stringify(preferences));
  const newContext = () => chromium.launchPersistentContext(profile, browserOptions());
  const page = await openPage(t, { newContext }, url);
  t.after(() => rm(profile, { recursive: true, maxRetries: 10 }));
  await assert.rejects(
    page.evaluate(() => localStorage.length),
    /SecurityError/,
  );
  return page;
}

async function openWithStorageFull(t, url) {
  const browser = await launchBrowser();
  const page = await openPage(t, browser, url);
  t.after(() => browser.close());
  await page.evaluate(() => {
    for (let size = 1 << 23; size > 0; size >>= 1) {
      try {
        localStorage.setItem(String(size), "x".repeat(size));
      } catch {}
    }
  });
  await assert.rejects(
    page.evaluate(() => localStorage.setItem("as long as a short key", "")),
    /QuotaExceededError/,
  );
  return page;
}

async function offer() {
  const [seller, buyer] = await Promise.all([shop.user("seller"), shop.user("buyer")]);
  const item = { name: "Lamp", category: 1, keywords: [], condition: "new", price: "24.90", quantity: 5 };
  return { seller, buyer, id: (await seller.call("POST", "/items", item)).item_id };
}

for (const [state, open] of [
  ["cookies blocked", openWithCookiesBlocked],
  ["local storage full", openWithStorageFull],
])
  test(`with ${state}, a buyer pays once across a reload, and stays signed out`, async (t) => {
    const { buyer, id } = await offer();
    const page = await open(t, `${shop.urls.buyer[0]}/#/item?id=${id}`);
    await signIn(page, buyer);
    await enter(page, { Quantity: "2" });
    await follow(page, "Check out");
    await see(page, "Pay $49.80");
    const bank = shop.urls.processes.find(({ name }) => name === "financial").pid;
    process.kill(bank, "SIGSTOP");
    try {
      await pay(page);
      await eventually(async () => (await buyer.call("GET", `/items/${id}`)).quantity === 3);
      await page.reload();
      await see(page, "Your last payment was interrupted");
    } finally {
      process.kill(bank, "SIGCONT");
    }
    await pay(page);
    await see(page, "You paid $49.80");
    assert.equal((await buyer.call("GET", "/purchases")).purchases.length, 1);

    await press(page, "Sign out");
    await page.goBack();
    await page.reload();
    await see(page, "Create an account");
    assert.equal(await page.getByText("Your session").count(), 0);
  });

test("with cookies blocked, the seller's pages, the API's page and the console work", async (t) => {
  const { seller } = await offer();
  const page = await openWithCookiesBlocked(t, shop.urls.seller[0]);
  await signIn(page, seller);
  await see(page, "Lamp");
  await follow(page, "Sales");
  await page.reload();
  await page.getByRole("button", { name: "Sign out" }).waitFor();

  await page.goto(`${shop.urls.seller[0]}/docs`);
  await see(page, "/v1/events");

  const viewer = await startAgora(
    ["console", "--config", shop.config, "--port", `${await freePorts(1)}`],
    /token=/,
  );
  try {
    await page.goto(viewer.line.match(/http:[^\s"]+/)[0]);
    await page.locator('[data-name="seller-1"]').waitFor();
  } finally {
    await viewer.stop();
  }
});
