// A seller finds an order, sees all of it, and sees what is left to ship.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { eventually, launchBrowser, openPage } from "./harness.js";
import { startShop } from "./shop-cluster.js";
import { enter, follow, press, see, signIn } from "./shop-page.js";

const CARD = { name: "Ada", number: "4111111111111111", expiry: "01/2060", security_code: "737" };

let browser;
let shop;
before(async () => {
  [browser, shop] = await Promise.all([launchBrowser(), startShop()]);
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

async function open(t, role, user, view) {
  const page = await openPage(t, browser, `${shop.urls[role][0]}/#/${view}`);
  await signIn(page, user);
  return page;
}

async function offer(seller, count) {
  const item = { category: 1, keywords: [], condition: "new", price: "10", quantity: 100 };
  const ids = [];
  for (let at = 0; at < count; at++)
    ids.push((await seller.call("POST", "/items", { ...item, name: `Part ${at}` })).item_id);
  return ids;
}

async function buy(buyer, ids, quantity = 1) {
  for (const item_id of ids) await buyer.call("POST", "/cart/items", { item_id, quantity });
  return (await buyer.call("POST", "/purchases", { card: CARD })).purchase_id;
}

/** Waits until the page shows these orders, each as its id and its number of lines. */
function assertShows(page, ...orders) {
  const read = (cards) =>
    cards.map((card) => [card.querySelector(".id").textContent, card.querySelectorAll(".line").length]);
  return eventually(async () => String(await page.locator("article").evaluateAll(read)) === String(orders));
}

const assertToShip = (page, orders, units) =>
  page.locator(".figures", { hasText: `Orders to ship${orders}Units to ship${units}Units sold` }).waitFor();

test("a seller finds an order by the number that its buyer sees, however it is pasted", async (t) => {
  const [seller, other, buyer] = await Promise.all(["seller", "seller", "buyer"].map(shop.user));
  const [own, foreign] = [await offer(seller, 2), await offer(other, 1)];
  const elsewhere = await buy(buyer, foreign);
  const later = await buy(buyer, own.slice(1));
  const wanted = await buy(buyer, [...own, ...foreign]);
  const page = await open(t, "buyer", buyer, "orders");
  const shown = await page.locator("article p", { hasText: "Order" }).first().textContent();
  const desk = await open(t, "seller", seller, "sales?status=paid");
  const find = (text) => enter(desk, { "Order number": text });
  for (const text of [shown, ` #${wanted.toUpperCase()} `, wanted.replaceAll("-", " ")]) {
    await find(text);
    await assertShows(desk, [wanted, 2]);
    await find("");
    await assertShows(desk, [wanted, 2], [later, 1]);
  }
  await find(wanted.slice(0, 8));
  await see(desk, "Enter the whole order number");
  await find(elsewhere);
  await see(desk, "You have no order with this number");
  await assertShows(desk);
});

test("a page ends where an order ends, with and without the filter", async (t) => {
  const [seller, buyer] = await Promise.all(["seller", "buyer"].map(shop.user));
  const ids = await offer(seller, 49);
  const oldest = await buy(buyer, ids.slice(0, 1));
  const straddling = await buy(buyer, ids.slice(0, 3));
  const [large, newest] = [await buy(buyer, ids), await buy(buyer, ids)];
  const desk = await open(t, "seller", seller, "sales");
  await assertShows(desk, [newest, 49], [large, 49]);
  await assertToShip(desk, 4, 102);
  await follow(desk, "Next page");
  await assertShows(desk, [straddling, 3], [oldest, 1]);

  for (const id of ids) await seller.call("POST", `/sales/${newest}/${id}/ship`, {});
  await follow(desk, "To ship");
  await assertShows(desk, [large, 49], [straddling, 3]);
  await follow(desk, "Next page");
  await assertShows(desk, [oldest, 1]);
});

test("what is left to ship is counted, and a filtered order leads to the whole one", async (t) => {
  const [seller, buyer] = await Promise.all(["seller", "buyer"].map(shop.user));
  const ids = await offer(seller, 3);
  const id = await buy(buyer, ids, 2);
  const desk = await open(t, "seller", seller, "sales?status=paid");
  await assertToShip(desk, 1, 6);
  await press(desk, "Ship Part 0");
  await press(desk, "Mark as shipped");
  await assertToShip(desk, 1, 4);
  await buyer.call("POST", `/purchases/${id}/lines/${ids[1]}/cancel`, {});
  await assertToShip(desk, 1, 2);
  await assertShows(desk, [id, 1]);
  await see(desk, "Any other lines are hidden");
  await follow(desk, "Whole order");
  await assertShows(desk, [id, 3]);
  await see(desk, "2 units left to ship");
  assert.equal(await desk.getByText("Any other lines").count(), 0);

  // A backlog that never ends is counted up to a bound, and marked.
  const { sales } = await seller.call("GET", "/sales?status=paid");
  const endless = { sales: Array(100).fill(sales[0]), next_cursor: "more" };
  await desk.route("**/v1/sales?status=paid*", (route) => route.fulfill({ json: endless }));
  await follow(desk, "All");
  await assertToShip(desk, "1+", "2,000+");
});
