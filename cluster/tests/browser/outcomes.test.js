// A page does what the user saw, and reports what the server did.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { eventually, launchBrowser, openPage } from "./harness.js";
import { startShop } from "./shop-cluster.js";
import { enter, fill, follow, pay, press, see, signIn } from "./shop-page.js";

const CARD = { name: "Ada", number: "4111111111111111", expiry: "01/2060", security_code: "737" };
const PHONE = { viewport: { width: 360, height: 560 } };

let browser;
let shop;
let seller;
before(async () => {
  [browser, shop] = await Promise.all([launchBrowser(), startShop()]);
  seller = await shop.user("seller");
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

async function offer(name, quantity = 5, owner = seller) {
  const item = { name, category: 1, keywords: [], condition: "new", price: "10", quantity };
  return (await owner.call("POST", "/items", item)).item_id;
}

async function open(t, role, user, view, options) {
  const page = await openPage(t, browser, `${shop.urls[role][0]}/#/${view}`, options);
  await signIn(page, user);
  await loaded(page);
  return page;
}

/** A new seller's list, with seven lamps. */
async function atItems(t) {
  const owner = await shop.user("seller");
  const id = await offer("Lamp", 7, owner);
  const page = await open(t, "seller", owner, "");
  return { page, owner, id, item: () => owner.call("GET", `/items/${id}`) };
}

async function save(buyer, item_id) {
  await buyer.call("POST", "/cart/items", { item_id, quantity: 1 });
  await buyer.call("PUT", "/saved-cart", {});
}

/** A new buyer's page, with one unit of each item in the cart. */
async function withCart(t, ids, view, options) {
  const buyer = await shop.user("buyer");
  for (const id of ids) await save(buyer, id);
  return { buyer, page: await open(t, "buyer", buyer, view, options) };
}

/** A new seller's sales, with one order of a lamp. */
async function atSales(t, options) {
  const [owner, buyer] = await Promise.all([shop.user("seller"), shop.user("buyer")]);
  const id = await offer("Lamp", 5, owner);
  await save(buyer, id);
  await buyer.call("POST", "/purchases", { card: CARD });
  const status = async () => (await owner.call("GET", "/sales")).sales[0].status;
  return { page: await open(t, "seller", owner, "sales", options), owner, id, status };
}

const loaded = (page) => page.locator("main:not([aria-busy])").waitFor();
const named = (page, name) => page.getByRole("button", { name, exact: true });
const texts = (page, selector) => page.locator(`main ${selector}`).allTextContents();
const alertOf = (page) => page.locator("form .alert:not(:empty)").textContent();

/** Runs `action`, and returns the toast that follows. */
async function toastOf(page, action) {
  await page
    .getByRole("status")
    .last()
    .evaluate((toasts) => toasts.replaceChildren());
  await action();
  return page.locator(".toasts p").textContent();
}

/** The server carries out the write that `action` causes, and the page only learns that it may have. */
async function loseReply(page, action) {
  let isLost = false;
  await page.route("**/v1/**", async (route) => {
    if (isLost || route.request().method() === "GET") return route.fallback();
    isLost = true;
    await route.fetch();
    await route.fulfill({ status: 500, json: { code: "outcome_unknown" } });
  });
  await action();
  await page.getByText("may or may not have gone through").waitFor();
}

/** Holds back the lists of items until the result is called. */
async function holdLists(page) {
  let release;
  const released = new Promise((resolve) => {
    release = resolve;
  });
  await page.route("**/v1/items?*", (route) => released.then(() => route.fallback()));
  return release;
}

async function whileBankIsFrozen(action) {
  const bank = shop.urls.processes.find(({ name }) => name === "financial").pid;
  process.kill(bank, "SIGSTOP");
  try {
    await action();
  } finally {
    process.kill(bank, "SIGCONT");
  }
}

async function changeStock(page, action, Units) {
  await press(page, "Stock Lamp");
  await page.getByLabel("Action").selectOption(action);
  await enter(page, { Units });
}

test("after another change of stock, the same change as a lost one is a new one", async (t) => {
  const { page, item } = await atItems(t);
  await loseReply(page, () => changeStock(page, "add", "5"));
  await page.reload();
  assert.equal(await toastOf(page, () => changeStock(page, "take", "12")), "Lamp: Sold out.");
  assert.equal(await toastOf(page, () => changeStock(page, "add", "5")), "Lamp: 5 in stock.");
  assert.equal((await item()).quantity, 5);
});

test("a retry says that it is one, and reports the stock as it is now", async (t) => {
  const { page, owner, id } = await atItems(t);
  await loseReply(page, () => changeStock(page, "add", "5"));
  await owner.call("POST", `/items/${id}/units`, { delta: -10 });
  // A refused change in between is no change.
  await page.getByLabel("Action").selectOption("take");
  await enter(page, { Units: "99" });
  await page.locator("[aria-invalid]").waitFor();
  await page.reload();
  assert.match(await toastOf(page, () => changeStock(page, "add", "5")), /^Lamp: 2 in stock.*only once/);
});

test("an item whose listing was lost, and which was then removed, can be listed again", async (t) => {
  const { page, owner } = await atItems(t);
  const list = () => press(page, "New item").then(() => enter(page, { Name: "Sofa", Price: "9" }));
  const sofas = async () => (await owner.call("GET", "/items?q=sofa")).items;
  await loseReply(page, list);
  await owner.call("DELETE", `/items/${(await sofas())[0].item_id}`);
  await page.reload();
  assert.equal(await toastOf(page, list), "Listed Sofa: 1 in stock.");
  assert.equal((await sofas()).length, 1);
});

test("after a lost edit, the old price can be saved, and a dismissed dialog reloads the list", async (t) => {
  const { page, owner, id, item } = await atItems(t);
  await press(page, "Edit Lamp");
  await loseReply(page, () => enter(page, { Price: "30" }));
  assert.equal(await toastOf(page, () => enter(page, { Price: "10.00" })), "Saved Lamp.");
  assert.equal((await item()).price, "10.00");

  await press(page, "Edit Lamp");
  assert.equal(await toastOf(page, () => press(page, "Save")), "Nothing was changed.");

  await press(page, "Edit Lamp");
  await loseReply(page, () => enter(page, { Price: "40" }));
  await press(page, "Cancel");
  await see(page, "$40.00");
  await owner.call("PATCH", `/items/${id}`, { price: "50" });
  await press(page, "Edit Lamp");
  await toastOf(page, () => enter(page, { Price: "40" }));
  assert.equal((await item()).price, "40.00");
});

test("an addition to the cart whose reply was lost is a new one after a purchase", async (t) => {
  const id = await offer("Jug");
  const { page, buyer } = await withCart(t, [], `item?id=${id}`);
  await loseReply(page, () => press(page, "Add to cart"));
  await page.goto(new URL("#/checkout", page.url()).href);
  await pay(page);
  await follow(page, "Jug");
  await press(page, "Add to cart");
  await page.getByRole("heading", { name: "Cart", exact: true }).waitFor();
  assert.deepEqual((await buyer.call("GET", "/saved-cart")).lines, [{ item_id: id, quantity: 1 }]);
});

test("neither a double click nor a held Enter key confirms the dialog that it opens", async (t) => {
  const { page, status } = await atSales(t);
  const writes = [];
  page.on("request", (sent) => sent.method() === "POST" && writes.push(sent.url()));
  for (const [opener, verb] of [
    ["Refund Lamp", "Refund $10.00"],
    ["Ship Lamp", "Mark as shipped"],
  ]) {
    await named(page, opener).click();
    // Where the button lies depends on the screen, so the pointer is taken there for the second click.
    await named(page, verb).hover();
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
    assert.equal(await page.locator("dialog form:not([aria-busy])").count(), 1);
    await page.keyboard.press("Escape");

    await named(page, opener).focus();
    await page.keyboard.down("Enter");
    await named(page, verb).waitFor();
    await page.keyboard.down("Enter");
    await page.keyboard.up("Enter");
    await page.keyboard.press("Escape");
  }
  assert.deepEqual([writes, await status()], [[], "paid"]);
  await named(page, "Refund Lamp").click();
  await toastOf(page, () => named(page, "Refund $10.00").click());
  assert.equal(await status(), "refunded");
});

test("in the cart, a double click adds two units, and removes one line", async (t) => {
  const { page } = await withCart(t, [await offer("Fork"), await offer("Knife")], "cart");
  async function doubleClick(name, between) {
    await named(page, name).click();
    await see(page, between);
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
  }
  await doubleClick("One more Fork", "3 units");
  await see(page, "4 units");
  await doubleClick("Remove Fork", "1 unit");
  assert.equal(await page.locator("[aria-busy], .empty").count(), 0);
  assert.deepEqual(await texts(page, ".name"), ["Knife"]);
});

test("a list that reloads keeps an open dialog, and what was typed", async (t) => {
  const { page } = await atItems(t);
  await fill(page, { Search: "unsent" });
  const release = await holdLists(page);
  await toastOf(page, () => changeStock(page, "add", "1"));
  await press(page, "Edit Lamp");
  await fill(page, { Title: "Brass" });
  release();
  await page.locator("td", { hasText: "8 in stock" }).waitFor();
  await page.keyboard.type(" lamp");
  assert.deepEqual(
    await page.locator("[name=q], [name=title]").evaluateAll((fields) => fields.map(({ value }) => value)),
    ["unsent", "Brass lamp"],
  );
  await page.keyboard.press("Escape");
  await page.locator(":focus", { hasText: "Edit" }).waitFor();
});

test("search results that arrive keep the filter that is being typed", async (t) => {
  const { page } = await withCart(t, [], "");
  const release = await holdLists(page);
  await enter(page, { Search: "nothing" });
  await page.locator("main[aria-busy]").waitFor();
  await fill(page, { "Max price": "2" });
  release();
  await see(page, "No items found");
  await page.keyboard.type("5");
  assert.equal(await page.getByLabel("Max price").inputValue(), "25");
  await follow(page, "Browse");
  await eventually(async () => (await page.getByLabel("Max price").inputValue()) === "");
});

test("leaving a field does not move “Check file”", async (t) => {
  const page = await open(t, "seller", seller, "import", { viewport: { width: 1000, height: 600 } });
  const buffer = Buffer.from("Name,Price,Quantity\nMug,4,\n");
  await page.getByLabel("CSV file").setInputFiles({ name: "items.csv", mimeType: "text/csv", buffer });
  await press(page, "Check file");
  await see(page, "Enter a default quantity");
  await fill(page, { "Default quantity": "3" });
  await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
  const place = await named(page, "Check file").boundingBox();
  await page.mouse.move(place.x + 5, place.y + 5);
  await page.mouse.down();
  assert.deepEqual(await named(page, "Check file").boundingBox(), place);
  await page.mouse.up();
  await see(page, "Ready to import");
});

test("a refund does not offer to restock a removed item", async (t) => {
  const { page, owner, id, status } = await atSales(t);
  await owner.call("DELETE", `/items/${id}`);
  await press(page, "Refund Lamp");
  assert.match(await page.getByRole("dialog").textContent(), /nothing goes back on sale/);
  assert.equal(await page.getByRole("checkbox").count(), 0);
  await toastOf(page, () => press(page, "Refund $10.00"));
  assert.equal(await status(), "refunded");
});

test("a shortage names the items as the page does, and leaves nothing to pay", async (t) => {
  const ids = [await offer("Bowl"), await offer("Plate"), await offer("Spoon")];
  const { page } = await withCart(t, ids, "checkout", PHONE);
  await seller.call("POST", `/items/${ids[0]}/units`, { delta: -5 });
  await seller.call("DELETE", `/items/${ids[2]}`);
  await pay(page);
  assert.match(await alertOf(page), /^Not enough in stock: Bowl, Spoon\. Nothing was charged/);
  assert.deepEqual(await texts(page, ".danger"), ["Sold out", "Sold out"]);
  assert.equal(await page.getByRole("button", { name: /^Pay/ }).count(), 0);
  assert((await page.getByRole("link", { name: "Edit cart" }).boundingBox()).y > 0);
});

test("on a phone, the order comes before the Pay button, and an error stands beside its field", async (t) => {
  const { page } = await withCart(t, [await offer("Vase")], "checkout", PHONE);
  const top = async (locator) => (await locator.boundingBox()).y;
  assert((await top(page.getByText("1 × Vase"))) < (await top(named(page, "Pay $10.00"))));
  async function assertBothVisible(message) {
    await see(page, message);
    for (const part of [page.getByLabel("Card number"), page.getByText(message)]) {
      const { y, height } = await part.boundingBox();
      assert(y >= 0 && y + height <= PHONE.viewport.height + 1, `${part} is at ${y}`);
    }
  }
  await pay(page, "4111");
  await assertBothVisible("Card number must be");
  await page.route("**/v1/purchases", (route) =>
    route.fulfill({ status: 402, json: { code: "payment_declined" } }),
  );
  await pay(page);
  await assertBothVisible("Your card was declined");
});

test("an interrupted payment lists the cup that it buys, not the one in the cart", async (t) => {
  const [red, green] = [await offer("Red cup"), await offer("Green cup")];
  const { page, buyer } = await withCart(t, [red], "checkout");
  await whileBankIsFrozen(async () => {
    await pay(page);
    await eventually(async () => (await buyer.call("GET", `/items/${red}`)).quantity === 4);
    await buyer.call("DELETE", `/cart/items/${red}`);
    await save(buyer, green);
    await page.reload();
    await see(page, "An interrupted payment was for");
    assert.deepEqual(await texts(page, ".grow"), ["1 × Red cup"]);
  });
  await pay(page);
  await see(page, "You paid $10.00");
  assert.deepEqual(await texts(page, ".name"), ["Red cup"]);
});

test("Remove takes the whole line, also the units that another tab added", async (t) => {
  const { page, buyer } = await withCart(t, [await offer("Lamp")], "cart");
  const tab = await page.context().newPage();
  await tab.goto(page.url());
  await press(tab, "One more Lamp");
  await see(tab, "2 units");
  const saved = page.waitForResponse((response) => response.request().method() === "PUT");
  await press(page, "Remove Lamp");
  await saved;
  assert.deepEqual((await buyer.call("GET", "/saved-cart")).lines, []);
});

/** A page whose session began before another one saved the last clock. */
async function behindLastClock(t) {
  const id = await offer("Clock", 1);
  const { page, buyer } = await withCart(t, [], `item?id=${id}`);
  await eventually(() => page.evaluate(() => localStorage.getItem("agora:/:cart")));
  await save(buyer, id);
  const saved = await buyer.call("GET", "/saved-cart");
  const assertUnchanged = async () => assert.deepEqual(await buyer.call("GET", "/saved-cart"), saved);
  return { page, buyer, id, assertUnchanged };
}

test("a device that looks at the cart while another pays for the last unit saves nothing", async (t) => {
  const { page, buyer, id, assertUnchanged } = await behindLastClock(t);
  let paying;
  await whileBankIsFrozen(async () => {
    paying = buyer.call("POST", "/purchases", { card: CARD });
    await eventually(async () => (await buyer.call("GET", `/items/${id}`)).quantity === 0);
    await follow(page, "Cart");
    await see(page, "Your cart is empty");
    await assertUnchanged();
  });
  await paying;
});

test("a refused addition saves nothing either, and the line appears once it is in stock again", async (t) => {
  const { page, id, assertUnchanged } = await behindLastClock(t);
  await seller.call("POST", `/items/${id}/units`, { delta: -1 });
  await press(page, "Add to cart");
  await see(page, "more than the 0 in stock");
  await follow(page, "Cart");
  await see(page, "Your cart is empty");
  await assertUnchanged();
  await seller.call("POST", `/items/${id}/units`, { delta: 1 });
  await page.reload();
  await see(page, "1 unit");
  await assertUnchanged();
});

// The last test, since the bank stays down.
test("with the bank down, the page says that nothing was charged", async (t) => {
  const { page } = await withCart(t, [await offer("Rug")], "checkout");
  await shop.agora("kill", "financial");
  // The page would go on trying for half a minute.
  await page.evaluate(() => {
    const now = performance.now.bind(performance);
    performance.now = () => now() * 30;
  });
  await pay(page);
  assert.match(await alertOf(page), /^Payments are unavailable right now\. Nothing was charged/);
});
