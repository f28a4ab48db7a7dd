// The shop with both `[shop]` settings on, as it is deployed.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { eventually, launchBrowser, openPage } from "./harness.js";
import { PASSWORD, startShop } from "./shop-cluster.js";
import { ADDRESS, enter, expire, fill, follow, pay, press, see, signIn } from "./shop-page.js";

let browser;
let shop;
before(async () => {
  [browser, shop] = await Promise.all([launchBrowser(), startShop({ isPublic: true })]);
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

const open = (t, role, view = "") => openPage(t, browser, `${shop.urls[role][0]}/#/${view}`);
const toast = (page, text) => page.getByRole("status").getByText(text).waitFor();
const cartTab = (page, units) => page.getByRole("link", { name: new RegExp(`^Cart ?${units}$`) });
const texts = (page, selector) => page.locator(`main ${selector}`).allTextContents();

async function offer(seller, name, details) {
  const item = { name, category: 7, keywords: [], condition: "new", price: "10", quantity: 5, ...details };
  return (await seller.call("POST", "/items", item)).item_id;
}

async function add(page, name) {
  await press(page, `Add to cart: ${name}`);
  await toast(page, `Added ${name} to your cart`);
}

/** Buys one unit through the API. */
async function buy(buyer, item_id) {
  await buyer.call("POST", "/cart/items", { item_id, quantity: 1 });
  const card = { name: "Ada", number: "4111111111111111", expiry: "01/2060", security_code: "737" };
  return (await buyer.call("POST", "/purchases", { card })).purchase_id;
}

/** On small phones, all of `text` must be inside the screen and inside every box that clips it. */
async function assertUncut(page, text) {
  const element = page.locator("main").getByText(text).first();
  for (const width of [375, 320]) {
    await page.setViewportSize({ width, height: 600 });
    const cutters = await element.evaluate((node) => {
      const range = document.createRange();
      range.selectNodeContents(node);
      const { right, bottom } = range.getBoundingClientRect();
      const found = document.documentElement.scrollWidth > innerWidth ? ["the screen"] : [];
      for (let box = node; box; box = box.parentElement) {
        const edge = box.getBoundingClientRect();
        if (getComputedStyle(box).overflow !== "visible" && (right > edge.right || bottom > edge.bottom))
          found.push(box.className);
      }
      return found;
    });
    assert.deepEqual(cutters, [], `${page.url()} at ${width} px`);
  }
}

test("a Shopify export is imported, browsed without a login, bought, shipped, cancelled and refunded", async (t) => {
  const [small, large] = ["Small", "Large"].map((size) => new RegExp(`roll top.*${size}`));
  const seller = await shop.user("seller");
  const desk = await open(t, "seller", "import");
  await signIn(desk, seller);
  await desk.getByLabel("CSV file").setInputFiles(fileURLToPath(new URL("shopify.csv", import.meta.url)));
  await press(desk, "Check file");
  await see(desk, "Enter a default quantity");
  await desk.getByLabel("Skip rows with problems").check();
  await enter(desk, { "Default quantity": "3" });
  await see(desk, "Left out: 1 problem");
  await press(desk, "Import 3 items");
  await see(desk, "Imported 3 items");

  const page = await open(t, "buyer");
  await page.getByText("RT", { exact: true }).waitFor();
  await page.getByLabel("Category").selectOption({ label: "By number…" });
  await enter(page, { Category: "999" });
  await see(page, "No items found");
  await page.getByLabel("Category").selectOption({ label: "Bags" });
  await page.getByRole("link", { name: small }).waitFor();
  await page.getByRole("link", { name: "Ridge tent" }).waitFor({ state: "detached" });
  for (const [label, prices] of Object.entries({
    "Lowest price": "$59.00,$79.00",
    "Highest price": "$79.00,$59.00",
  })) {
    await page.getByLabel("Sort by").selectOption({ label });
    await eventually(async () => String(await texts(page, "strong")) === prices);
  }
  await page.getByRole("link", { name: small }).click();
  await see(page, "Fits <i>a laptop</i>.");
  await eventually(() => page.locator("main img").evaluate((image) => image.naturalWidth));
  assert.equal(await page.locator("main img").getAttribute("referrerpolicy"), "no-referrer");
  await enter(page, { Quantity: "2" });
  await follow(page, "Create an account");
  await enter(page, { Username: randomUUID().slice(0, 8), Password: PASSWORD });
  await see(page, "$118.00");
  await follow(page, "Browse");
  await follow(page, "Ridge tent");
  await press(page, "Like Ridge tent");
  await toast(page, "once you have bought it");
  await press(page, "Add to cart");
  await cartTab(page, 3).waitFor();
  await follow(page, "Check out");
  await pay(page, undefined, { ...ADDRESS, "Street address": "x".repeat(256) });
  await see(page, "Street address must have at most 255 characters");
  await pay(page);
  await see(page, "You paid $267.00");
  await cartTab(page, "").waitFor();
  await press(page, "Like Ridge tent");
  await toast(page, "You like Ridge tent");

  await follow(desk, "Sales");
  await follow(desk, "To ship");
  await desk.locator("[aria-current]", { hasText: "To ship" }).waitFor();
  await see(desk, "Grace <u>Hopper</u>");
  await desk.getByRole("button", { name: /^Ship .*Small/ }).click();
  await enter(desk, { Tracking: "<s>Post</s> 42" });
  await toast(desk, "Shipped");
  await desk.getByRole("button", { name: small }).first().waitFor({ state: "detached" });

  // The buyer's page still offers to cancel what was shipped meanwhile.
  await page.getByRole("button", { name: /^Cancel .*Small/ }).click();
  await press(page, "Cancel item");
  await toast(page, "Nothing was changed");
  await see(page, "Tracking: <s>Post</s> 42");
  await press(page, "Cancel Ridge tent");
  await press(page, "Cancel item");
  await see(page, "Cancelled");
  await see(desk, "Nothing to ship");
  await follow(desk, "All");
  await desk.getByRole("button", { name: /^Edit tracking .*Small/ }).click();
  await enter(desk, { Tracking: "<s>Post</s> 24" });
  await see(desk, "Tracking: <s>Post</s> 24");
  await desk.getByRole("button", { name: /^Refund .*Small/ }).click();
  await desk.getByLabel("Put 2 units back on sale").check();
  await press(desk, "Refund $118.00");
  await see(desk, "Refunded");
  await page.reload();
  await see(page, "Refunded");

  for (const each of [page, desk]) assert.deepEqual(await texts(each, ":is(u, s, i)"), []);
  const { items } = await seller.call("GET", "/items");
  assert.deepEqual(items.map(({ sku, quantity }) => `${sku} ${quantity}`).sort(), [
    "RT-1 3",
    "TP-L 2",
    "TP-S 4",
  ]);
  assert(items.some(({ title }) => large.test(title)));
  await shop.agora("audit", "--timeout", "2m");
});

test("two browsers share a cart: nothing added is lost, and nothing removed or bought comes back", async (t) => {
  const [seller, buyer] = await Promise.all([shop.user("seller"), shop.user("buyer")]);
  for (const name of ["Laptop", "Phone", "Cable", "Mouse"]) await offer(seller, name);
  const pages = await Promise.all([open(t, "buyer", "?category=7"), open(t, "buyer", "?category=7")]);
  const [one, two] = pages;
  const saved = async () => (await buyer.call("GET", "/saved-cart")).lines.length;
  for (const page of pages) {
    await press(page, "Sign in");
    await signIn(page, buyer);
  }
  await add(one, "Laptop");
  await add(two, "Phone");
  await press(one, "Sign out");
  await cartTab(one, "").click();
  await signIn(one, buyer);
  await see(one, "2 units");
  assert.deepEqual(await texts(one, ".name"), ["Laptop", "Phone"]);

  // A removal gets in between the other browser's change and its save.
  const overtake = async (route) => {
    await press(one, "Remove Laptop");
    await eventually(async () => (await saved()) === 1);
    await route.fallback();
  };
  await two.route(
    "**/v1/saved-cart",
    (route) => (route.request().method() === "PUT" ? overtake(route) : route.fallback()),
    { times: 1 },
  );
  const conflict = two.waitForResponse((response) => response.status() === 409);
  await add(two, "Cable");
  await conflict;
  await one.reload();
  await see(one, "Cable");
  assert.deepEqual(await texts(one, ".name"), ["Phone", "Cable"]);

  // A failed save is shown, and is merged later with a purchase in the other browser.
  const fail = (route) =>
    route.request().method() === "PUT"
      ? route.fulfill({ status: 500, json: { code: "internal_error" } })
      : route.fallback();
  await two.route("**/v1/saved-cart", fail);
  await press(two, "Add to cart: Mouse");
  await toast(two, "could not be saved");
  await cartTab(two, 3).click();
  await see(two, "could not be saved");
  await follow(one, "Check out");
  await pay(one);
  await see(one, "You paid $20.00");
  await two.unroute("**/v1/saved-cart");
  await press(two, "Save again");
  await see(two, "1 unit");
  assert.deepEqual([await texts(two, ".name"), await saved()], [["Mouse"], 1]);
});

test("an expired session keeps a half-typed dialog for its user, in every tab, and for nobody else", async (t) => {
  const [seller, other] = await Promise.all([shop.user("seller"), shop.user("seller")]);
  const page = await open(t, "seller");
  await signIn(page, seller);
  const tab = await page.context().newPage();
  await tab.goto(page.url());
  const details = {
    SKU: "K-1",
    Title: "Steel kettle",
    "Picture URL": "/assets/demo/tea.svg",
    Tags: "hot water, tea",
  };
  await press(page, "New item");
  await fill(page, { Name: "Kettle", Description: "Boils.\nWhistles.", Category: "Kitchen", ...details });
  await expire(page);
  await follow(tab, "Sales");
  await see(tab, "Your session has expired");
  await enter(page, { Price: "30" });
  await see(page, "Your session has expired");
  await signIn(page, seller);
  await see(tab, "No sales yet");
  await press(page, "List item");
  await press(page, "Edit Steel kettle");
  await enter(page, { SKU: "" });
  await toast(page, "Saved Kettle");
  const [{ sku, description, tags, category_name, image_url }] = (await seller.call("GET", "/items")).items;
  assert.deepEqual(
    [sku, description, tags, category_name, image_url],
    [undefined, "Boils.\nWhistles.", ["hot water", "tea"], "Kitchen", "/assets/demo/tea.svg"],
  );

  await page.getByText("K-1").waitFor({ state: "detached" });
  await press(page, "Edit Steel kettle");
  await expire(page);
  await enter(page, { Price: "31" });
  await signIn(page, other);
  await see(page, "No items yet");
  assert.equal(await page.getByRole("dialog").count(), 0);
});

test("a variant is named in full on a phone, and its order stays as it was bought", async (t) => {
  const title = "Camelia Rever Italian Leather Ankle Boot With Zip - Black/Red, 46";
  const image_url = "/assets/demo/tent.svg";
  const [seller, buyer] = await Promise.all([shop.user("seller"), shop.user("buyer")]);
  const boot = await offer(seller, "Boot", { category: 8, title, sku: "CR-46", image_url });
  const sock = await offer(seller, "Sock", { category: 8 });
  const earlier = await buy(buyer, sock);
  const [page, desk] = await Promise.all([open(t, "buyer", "?category=8"), open(t, "seller")]);
  await signIn(desk, seller);
  for (const each of [page, desk]) await assertUncut(each, title);
  await press(page, `Add to cart: ${title}`);
  await signIn(page, buyer);
  await cartTab(page, 1).click();
  await see(page, "1 unit");
  await assertUncut(page, title);
  await follow(page, "Check out");
  await pay(page);
  await see(page, "SKU CR-46");
  await assertUncut(page, title);
  assert.equal(await page.getByText("Paid back").count(), 0);

  const spoon = { title: "Plastic spoon", sku: "SPOON", image_url: "/assets/demo/tea.svg" };
  for (const id of [boot, sock]) await seller.call("PATCH", `/items/${id}`, spoon);
  await seller.call("POST", `/sales/${earlier}/${sock}/refund`, {});
  await follow(desk, "Sales");
  await see(desk, "SKU CR-46");
  await assertUncut(desk, title);
  for (const change of [() => {}, () => seller.call("DELETE", `/items/${boot}`)]) {
    await change();
    await page.reload();
    await see(page, "SKU CR-46");
    assert.deepEqual(await texts(page, ".name"), [title, "Sock"]);
    assert.equal(await page.locator("main img").getAttribute("src"), image_url);
  }
  await see(page, /^Paid back\$10\.00$/);

  // A purchase that an earlier release made has no details on record, and borrows those of the listed item.
  const history = await buyer.call("GET", "/purchases");
  history.purchases[1].details_recorded = false;
  await page.route("**/v1/purchases?*", (route) => route.fulfill({ json: history }));
  await page.reload();
  await see(page, "SKU CR-46");
  assert.deepEqual(await texts(page, ".name"), [title, "Plastic spoon"]);
});

test("a seller finds own items by word or id, also behind an empty page", async (t) => {
  const [seller, other] = await Promise.all([shop.user("seller"), shop.user("seller")]);
  const mill = await offer(seller, "Pepper mill", { tags: ["table"] });
  const jug = await offer(seller, "Jug", { tags: ["table"] });
  const foreign = await offer(other, "Pepper pot");
  await seller.call("POST", `/items/${mill}/units`, { delta: -5 });
  const page = await open(t, "seller");
  await signIn(page, seller);
  async function assertFinds(Search, names) {
    await enter(page, { Search });
    await eventually(async () => String(await texts(page, "td strong")) === names);
  }
  await assertFinds("pepp", "Pepper mill");
  await assertFinds(foreign, "");
  await see(page, "No items found");
  await assertFinds(jug, "Jug");
  await assertFinds("7-999999", "");

  // Only a large catalog has empty pages, so this one is made up. It leads on to the items after the mill.
  const { next_cursor } = await seller.call("GET", "/items?q=table&limit=1");
  await page.route("**/v1/items?q=*", (route) => route.fulfill({ json: { items: [], next_cursor } }), {
    times: 1,
  });
  await assertFinds("table", "Jug");
});

test("the sales page follows orders without disturbing the seller, and polls only while it is seen", async (t) => {
  const [seller, buyer] = await Promise.all([shop.user("seller"), shop.user("buyer")]);
  const id = await offer(seller, "Vase", { quantity: 9 });
  const [first, second] = [await buy(buyer, id), await buy(buyer, id)];
  const page = await open(t, "seller", "sales");
  await page.setViewportSize({ width: 375, height: 400 });
  const polls = new Set();
  page.on("request", (sent) => /events.*wait=[1-9]/.test(sent.url()) && polls.add(sent));
  for (const end of ["requestfinished", "requestfailed"]) page.on(end, (sent) => polls.delete(sent));
  const polling = (count) => eventually(() => polls.size === count);
  const card = (purchase) => page.locator("article", { hasText: `Order ${purchase.slice(0, 8)}` });
  const action = (name) => card(first).getByRole("button", { name });
  const failOnce = (status, code) =>
    page.route("**/v1/events?*", (route) => route.fulfill({ status, json: { code } }), { times: 1 });
  const setHidden = (value) =>
    page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange", { bubbles: true }));
    }, value);
  const isFocused = (locator) => locator.evaluate((node) => node === document.activeElement);

  // The pauses between polls would take most of this test's time.
  await page.evaluate(() => {
    const later = setTimeout;
    window.setTimeout = (action, ms) => later(action, ms <= 2_000 ? ms / 10 : ms);
  });
  await failOnce(404, "not_found");
  await signIn(page, seller);
  await action("Ship").click();
  await fill(page, { Tracking: "Post 4" });
  const top = async () => Math.round((await card(first).boundingBox()).y);
  const before = await top();
  await polling(1);
  await card(await buy(buyer, id)).waitFor();
  await see(page, "1 new order");
  await buyer.call("POST", `/purchases/${second}/lines/${id}/cancel`, {});
  await card(second).getByText("Cancelled").waitFor();
  await page.keyboard.type("2");
  assert.equal(await page.getByLabel("Tracking").inputValue(), "Post 42");
  assert(Math.abs((await top()) - before) <= 1);
  await page.keyboard.press("Escape");
  await eventually(() => isFocused(action("Ship")));

  await action("Refund").focus();
  await seller.call("POST", `/sales/${first}/${id}/ship`, {});
  await card(first).getByText("Shipped").waitFor();
  assert(await isFocused(action("Refund")));

  await polling(1);
  await setHidden(true);
  await polling(0);
  const missed = await buy(buyer, id);
  await failOnce(410, "cursor_expired");
  const restart = page.waitForRequest(/cursor=now/);
  await setHidden(false);
  await restart;
  await card(missed).waitFor();
  // The order finder's alert, which is empty, is the only one.
  assert.deepEqual(await texts(page, ".alert"), [""]);

  await polling(1);
  await follow(page, "Items");
  await polling(0);
  await follow(page, "Sales");
  await polling(1);
  await press(page, "Sign out");
  await polling(0);
});
