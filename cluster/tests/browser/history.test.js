// Back and Forward, and links from elsewhere.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launchBrowser, openPage } from "./harness.js";
import { startShop } from "./shop-cluster.js";
import { ADDRESS, fill, follow, pay, press, see, signIn } from "./shop-page.js";

const PHONE = { viewport: { width: 360, height: 560 } };

let browser;
let shop;
let id;
before(async () => {
  [browser, shop] = await Promise.all([launchBrowser(), startShop({ isPublic: true })]);
  const seller = await shop.user("seller");
  for (let at = 1; at <= 48; at++) {
    const item = { name: `Cup ${at}`, category: 1, keywords: [], condition: "new", quantity: 9 };
    id = (await seller.call("POST", "/items", { ...item, price: String(at) })).item_id;
  }
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

const named = (page, name) => page.getByRole("link", { name, exact: true });
const heading = (page, name) => page.getByRole("heading", { name, level: 1 }).waitFor();
const scrolled = (page) => page.evaluate(() => scrollY);

test("Back returns to the place in the results, on every page of them", async (t) => {
  const page = await openPage(t, browser, `${shop.urls.buyer[0]}/#/?sort=price`, PHONE);
  async function leaveBy(name) {
    await named(page, name).focus();
    const top = await scrolled(page);
    assert(top > PHONE.viewport.height);
    await page.keyboard.press("Enter");
    return top;
  }
  async function assertBackAt(name, top) {
    await page.goBack();
    await named(page, name).and(page.locator(":focus")).waitFor();
    assert.equal(await scrolled(page), top);
  }
  const first = await leaveBy("Next page");
  await see(page, "Cup 25");
  assert.equal(await scrolled(page), 0);
  const second = await leaveBy("Cup 40");
  await heading(page, "Cup 40");
  await assertBackAt("Cup 40", second);
  await assertBackAt("Next page", first);
  await page.goForward();
  await see(page, "Cup 25");
  assert.equal(await scrolled(page), second);

  // A link to the same results is a new visit.
  await follow(page, "First page");
  await see(page, "Cup 24");
  assert.equal(await scrolled(page), 0);
});

test("the typed address outlives Back, but not the payment or the session, and the card nothing", async (t) => {
  const buyer = await shop.user("buyer");
  const page = await openPage(t, browser, `${shop.urls.buyer[0]}/#/cart`);
  await signIn(page, buyer);
  async function checkOut() {
    await page.goto(new URL(`#/item?id=${id}`, page.url()).href);
    await press(page, "Add to cart");
    await follow(page, "Check out");
    await see(page, "Delivery address");
  }
  const filled = () =>
    page
      .locator("main :is(input, textarea)")
      .evaluateAll((all) => all.map(({ value }) => value).filter(Boolean));
  await checkOut();
  await fill(page, { ...ADDRESS, "Card number": "4111 1111 1111 1111", "Security code": "737" });
  await follow(page, "Edit cart");
  await heading(page, "Cart");
  await page.goBack();
  await see(page, "Delivery address");
  assert.deepEqual(await filled(), Object.values(ADDRESS));
  const stored = await page.evaluate(() => JSON.stringify([localStorage, sessionStorage, history.state]));
  assert.doesNotMatch(stored, /Harbour|Hopper|1111 ?1111/);
  await pay(page, undefined, {});
  await see(page, "You paid");
  assert.equal((await buyer.call("GET", "/purchases")).purchases[0].ship_to.city, ADDRESS.City);

  await checkOut();
  assert.deepEqual(await filled(), []);
  await fill(page, ADDRESS);
  await press(page, "Sign out");
  await heading(page, "Browse");
  await page.goBack();
  await signIn(page, buyer);
  await see(page, "Delivery address");
  assert.deepEqual(await filled(), []);
});

test("a link with tracking parameters shows what it names", async (t) => {
  for (const [link, name] of [
    ["?utm_source=x", "Cup 48"],
    ["#?utm_source=x", "Cup 48"],
    ["#/?utm_source=x&fbclid=y", "Cup 48"],
    ["?utm_source=x#/?sort=price&utm_medium=y", "Cup 1"],
    [`#/item?id=${id}&utm_source=x`, "Cup 48"],
    [`#/item?id=${id}?utm_source=x`, "Cup 48"],
  ]) {
    const page = await openPage(t, browser, `${shop.urls.buyer[0]}/${link}`);
    await page.locator("main").getByText(name, { exact: true }).waitFor();
    assert.equal(await page.locator(".alert:not(:empty)").count(), 0, link);
  }
});
