import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, before, test } from "node:test";
import { eventually, launchBrowser, openPage } from "./harness.js";
import { PASSWORD, startShop } from "./shop-cluster.js";
import { ADDRESS, enter, expire, follow, pay, press, see, signIn } from "./shop-page.js";

let browser;
let shop;
before(async () => {
  browser = await launchBrowser();
  shop = await startShop();
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

async function offer(seller, name) {
  const item = { name, category: 1, keywords: ["<i>"], condition: "new", price: "24.90", quantity: 5 };
  return (await seller.call("POST", "/items", item)).item_id;
}

/** A page at the checkout, with two of five lamps in the cart. */
async function atCheckout(t, cluster = shop, url = cluster.urls.buyer[0]) {
  const [seller, buyer] = await Promise.all([cluster.user("seller"), cluster.user("buyer")]);
  const id = await offer(seller, "Lamp");
  const page = await openPage(t, browser, `${url}/#/item?id=${id}`, { ignoreHTTPSErrors: true });
  const attempts = [];
  page.on("request", (sent) => {
    if (sent.method() === "POST" && sent.url().endsWith("/purchases"))
      attempts.push({ origin: new URL(sent.url()).origin, key: sent.headers()["idempotency-key"] });
  });
  await signIn(page, buyer);
  await enter(page, { Quantity: "2" });
  await follow(page, "Check out");
  await see(page, "Pay $49.80");
  const stock = async () => (await buyer.call("GET", `/items/${id}`)).quantity;
  const purchases = async () => (await buyer.call("GET", "/purchases")).purchases;
  const distinct = (field) => new Set(attempts.map((attempt) => attempt[field])).size;
  return { page, seller, buyer, id, stock, purchases, distinct };
}

/** Holds a purchase between its reservation and its payment, by freezing the bank. */
async function duringPayment({ page, stock }, fault) {
  const bank = shop.urls.processes.find(({ name }) => name === "financial").pid;
  process.kill(bank, "SIGSTOP");
  try {
    await pay(page);
    await eventually(async () => (await stock()) === 3);
    await fault();
  } finally {
    process.kill(bank, "SIGCONT");
  }
}

async function assertBoughtOnce({ page, purchases, stock, distinct }) {
  await see(page, "You paid $49.80");
  assert.deepEqual([(await purchases()).length, await stock(), distinct("key")], [1, 3, 1]);
}

test("a buyer signs up, finds an item named like a script tag, buys and rates it", async (t) => {
  const name = "<script>alert(1)</script>";
  const seller = await shop.user("seller");
  await offer(seller, name);
  const page = await openPage(t, browser, shop.urls.buyer[0], { viewport: { width: 360, height: 700 } });
  await follow(page, "Create an account");
  await enter(page, {
    "Display name": "<img src=x>",
    Username: randomUUID().slice(0, 8),
    Password: PASSWORD,
  });
  await enter(page, { Search: "alert", "Max price": "$20" });
  await see(page, "No items found");
  await enter(page, { "Max price": "24,90" });
  await follow(page, name);
  await see(page, "<b>seller</b>");
  assert.equal(await page.locator("main :is(script, b, i)").count(), 0);
  await enter(page, { Quantity: "3" });
  await press(page, `One less ${name}`);
  await see(page, "$49.80");
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  await follow(page, "Check out");
  await pay(page, "4111");
  await see(page, "Card number must be 13 to 19 digits");
  await pay(page);
  await press(page, `Like ${name}`);
  await eventually(async () => (await seller.call("GET", "/rating")).thumbs_up === 1);

  await page.goto(`${shop.urls.seller[0]}/#/sales`);
  await signIn(page, seller);
  for (const text of [name, "<img src=x>", "$49.80"]) await see(page, text);
});

test("killing the page's frontend during checkout leaves exactly one purchase", async (t) => {
  const checkout = await atCheckout(t, shop, shop.urls.buyer[0].replace("127.0.0.1", "localhost"));
  // The command fails if the frontend is not ready within seconds.
  t.after(() => eventually(() => shop.agora("restart", "buyer-1").catch(() => false)));
  await duringPayment(checkout, () => shop.agora("kill", "buyer-1"));
  await assertBoughtOnce(checkout);
  assert.equal(checkout.distinct("origin"), 2);
  await shop.agora("audit", "--timeout", "2m");
});

test("a reload during checkout resumes the payment with its key, and stores no card or address", async (t) => {
  const checkout = await atCheckout(t);
  const { page } = checkout;
  await duringPayment(checkout, async () => {
    await page.reload();
    await see(page, "Your last payment was interrupted");
    assert.doesNotMatch(
      await page.evaluate(() => JSON.stringify(localStorage)),
      /1111 ?1111|Ada|Harbour|Hopper/,
    );
  });
  await pay(page, "5555 5555 5555 4444");
  await see(page, "used another card");
  await pay(page);
  await assertBoughtOnce(checkout);
});

test("another address can't turn an interrupted payment into a second one", async (t) => {
  const checkout = await atCheckout(t);
  const { page } = checkout;
  await duringPayment(checkout, async () => {
    await page.reload();
    await pay(page, undefined, { ...ADDRESS, City: "Perth" });
    await see(page, "used another card or address");
    await press(page, "Start a new payment");
    await page.getByText("may still go through").waitFor();
  });
  await pay(page);
  await assertBoughtOnce(checkout);
  assert.equal((await checkout.purchases())[0].ship_to.city, ADDRESS.City);
});

test("behind a load balancer, lost responses and a reload end in one receipt", async (t) => {
  const balancer = createServer((incoming, outgoing) => {
    const { method, url, headers } = incoming;
    const upstream = request(shop.urls.buyer[1] + url, { method, headers }, (response) => {
      const isLost = method === "POST" && url === "/v1/purchases";
      response.pipe(outgoing.writeHead(isLost ? 502 : response.statusCode, response.headers));
    });
    incoming.pipe(upstream).on("error", () => outgoing.destroy());
  }).listen(0, "127.0.0.1");
  await once(balancer, "listening");
  t.after(() => balancer.close());
  const checkout = await atCheckout(t, shop, `http://127.0.0.1:${balancer.address().port}`);
  await pay(checkout.page);
  await eventually(async () => (await checkout.purchases()).length);
  await checkout.page.waitForRequest("**/v1/purchases");
  const policy = (await checkout.page.reload()).headers()["content-security-policy"];
  assert.match(policy, /^default-src 'none'; script-src 'self';.* connect-src 'self'$/);
  await assertBoughtOnce(checkout);
  assert.equal(checkout.distinct("origin"), 1);
});

test("a changed price needs consent, and an expired session keeps the cart and the form", async (t) => {
  const { page, seller, buyer, id, purchases } = await atCheckout(t);
  await expire(page);
  await pay(page);
  await see(page, "Your session has expired");
  await signIn(page, buyer);
  await see(page, "Pay $49.80");
  assert.equal(await page.getByLabel("Street address").inputValue(), ADDRESS["Street address"]);
  await seller.call("PATCH", `/items/${id}`, { price: "30" });
  await press(page, "Pay $49.80");
  await see(page, "The price changed from $49.80 to $60.00");
  assert.deepEqual(await purchases(), []);
  await press(page, "Pay $60.00");
  await see(page, "You paid $60.00");
});

test("an item that another tab swapped for one of the same price is shown before it is paid for", async (t) => {
  const { page, seller, purchases } = await atCheckout(t);
  const [other, tab] = await Promise.all([offer(seller, "Lantern"), page.context().newPage()]);
  await tab.goto(new URL("#/cart", page.url()).href);
  await press(tab, "Remove Lamp");
  await see(tab, "Your cart is empty");
  await tab.goto(new URL(`#/item?id=${other}`, page.url()).href);
  await enter(tab, { Quantity: "2" });
  await see(tab, "2 units");
  await pay(page);
  await see(page, "Your cart changed");
  await see(page, "2 × Lantern");
  assert.deepEqual(await purchases(), []);
  await press(page, "Pay $49.80");
  await see(page, "You paid $49.80");
  assert.equal((await purchases())[0].lines[0].item_id, other);
});

test("an item that was renamed and set to used is shown before it is paid for", async (t) => {
  const { page, seller, id, purchases } = await atCheckout(t);
  await seller.call("PATCH", `/items/${id}`, { name: "Shade", condition: "used" });
  await pay(page);
  await see(page, "Your cart changed");
  await see(page, "2 × Shade (used)");
  assert.deepEqual(await purchases(), []);
  await press(page, "Pay $49.80");
  await see(page, "You paid $49.80");
});

test("a tab does not send another tab's key for a cart of its own", async (t) => {
  const checkout = await atCheckout(t);
  const { page, seller, purchases, distinct } = checkout;
  const [other, tab] = await Promise.all([offer(seller, "Lantern"), page.context().newPage()]);
  await tab.goto(new URL(`#/item?id=${other}`, page.url()).href);
  await enter(tab, { Quantity: "1" });
  await follow(tab, "Check out");
  await duringPayment({ ...checkout, page: tab }, async () => {
    await pay(page);
    await see(page, "1 × Lantern");
  });
  await see(tab, "You paid $74.70");
  assert.deepEqual([(await purchases()).length, distinct("key")], [1, 0]);
});

test("a second device can't pay for a cart while the first does, or after it", async (t) => {
  const checkout = await atCheckout(t);
  const phone = await openPage(t, browser, `${shop.urls.buyer[1]}/#/checkout`);
  await signIn(phone, checkout.buyer);
  await see(phone, "Pay $49.80");
  await duringPayment(checkout, async () => {
    await pay(phone);
    await see(phone, "on another device");
  });
  await see(checkout.page, "You paid $49.80");
  await pay(phone);
  await see(phone, "Your cart is empty");
  await see(phone, "Check your orders");
  await assertBoughtOnce(checkout);
});

test("over TLS, the page leaves a frozen frontend, and explains a declined card", async (t) => {
  const strict = await startShop({ tls: true, approvalRate: 0 });
  t.after(strict.stop);
  const { page, stock, distinct } = await atCheckout(t, strict);
  await pay(page);
  await see(page, "Your card was declined");
  await strict.agora("pause", "buyer-1");
  await pay(page);
  await see(page, "Your card was declined");
  await strict.agora("resume", "buyer-1");
  await page.getByText(`Connected to ${new URL(strict.urls.buyer[1]).host}`).waitFor();
  assert.deepEqual([await stock(), distinct("key")], [5, 2]);
});

test("a seller lists, reprices, restocks and removes an item", async (t) => {
  const seller = await shop.user("seller");
  const page = await openPage(t, browser, shop.urls.seller[0]);
  await signIn(page, seller);
  await press(page, "New item");
  await enter(page, { Name: "Sofa", Keywords: "red, soft", Price: "1,299" });
  await see(page, "ambiguous");
  await enter(page, { Price: "€5" });
  await see(page, "in €, but this shop sells in USD");
  await enter(page, { Price: "1.299,00" });
  await see(page, "$1,299.00");
  await press(page, "Edit Sofa");
  await enter(page, { Price: "$999" });
  await see(page, "$999.00");
  await press(page, "Stock Sofa");
  await enter(page, { Units: "4" });
  await see(page, "5 in stock");
  const [{ keywords, category_name }] = (await seller.call("GET", "/items")).items;
  assert.deepEqual([keywords, category_name], [["red", "soft"], "Uncategorized"]);
  await press(page, "Remove Sofa");
  await press(page, "Remove item");
  await see(page, "No items yet");
  await press(page, "Sign out");
  await see(page, "Sign in");
});

test("a restock whose response is lost counts once when it is repeated after a reload", async (t) => {
  const seller = await shop.user("seller");
  await offer(seller, "Lamp");
  const stock = async () => (await seller.call("GET", "/items")).items[0].quantity;
  const page = await openPage(t, browser, shop.urls.seller[0]);
  async function restock() {
    await press(page, "Stock Lamp");
    await enter(page, { Units: "10" });
  }
  await signIn(page, seller);
  await page.route("**/v1/items/*/*", (route) => route.fetch(), { times: 1 });
  await restock();
  await eventually(async () => (await stock()) === 15);
  await page.reload();
  for (const expected of [15, 25]) {
    await restock();
    await page.getByRole("dialog").waitFor({ state: "hidden" });
    await see(page, `${expected} in stock`);
    assert.equal(await stock(), expected);
  }
});

test("an import checks the whole file first, and a rerun doubles nothing", async (t) => {
  const seller = await shop.user("seller");
  const items = async () => (await seller.call("GET", "/items")).items;
  const page = await openPage(t, browser, `${shop.urls.seller[0]}/#/import`);
  await signIn(page, seller);
  async function check(price) {
    const buffer = Buffer.from(
      `Spring\r\nName;Category;Price;Qty\r\nCafé mug;2;4,50;3\r\nUrn;2;${price};1`,
      "latin1",
    );
    await page.getByLabel("CSV file").setInputFiles({ name: "items.csv", mimeType: "text/csv", buffer });
    await press(page, "Check file");
  }
  await check("1,299");
  await see(page, "Row 4");
  assert.deepEqual(await items(), []);
  await check("12");
  await see(page, "Read as Windows-1252");
  await press(page, "Import 2 items");
  await see(page, "Imported 2 items");
  await check("12");
  await see(page, "Nothing to import");
  const [mug, urn] = await items();
  await check("13");
  await see(page, `already listed as ${urn.item_id}`);

  await seller.call("DELETE", `/items/${mug.item_id}`);
  await seller.call("PATCH", `/items/${urn.item_id}`, { name: "Vase" });
  await check("12");
  await press(page, "Import 2 items");
  await see(page, new RegExp(`Imported 1 item.*edited since.*${urn.item_id}`));
  assert.deepEqual(
    (await items()).map(({ name, quantity }) => `${quantity} ${name}`),
    ["1 Vase", "3 Café mug"],
  );
});

test("a file that a proxy refuses for its size is explained", async (t) => {
  const page = await openPage(t, browser, `${shop.urls.seller[0]}/#/import`);
  await signIn(page, await shop.user("seller"));
  await page.route("**/v1/import-plan*", (route) => route.fulfill({ status: 413, contentType: "text/html" }));
  const buffer = Buffer.from("Name,Price,Qty\nUrn,12,1");
  await page.getByLabel("CSV file").setInputFiles({ name: "items.csv", mimeType: "text/csv", buffer });
  await press(page, "Check file");
  await see(page, "more than the shop's proxy accepts");
});

test("/docs renders and calls the API within its content security policy", async (t) => {
  const page = await openPage(t, browser, `${shop.urls.seller[0]}/docs`);
  await see(page, "Agora for sellers");
  await page.getByText("Show your own rating").click();
  await press(page, "Try it out");
  await press(page, "Execute");
  await see(page, "missing_token");
});
