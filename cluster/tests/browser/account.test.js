// The account page of buyers and sellers.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launchBrowser, openPage } from "./harness.js";
import { PASSWORD, startShop } from "./shop-cluster.js";
import { enter, follow, press, see, signIn } from "./shop-page.js";

const CARD = { name: "Ada", number: "4111111111111111", expiry: "01/2060", security_code: "737" };
const NEW = "battery staple";

let browser;
let shop;
before(async () => {
  [browser, shop] = await Promise.all([launchBrowser(), startShop()]);
});
after(() => Promise.all([browser?.close(), shop?.stop()]));

const toast = (page, text) => page.getByRole("status").getByText(text).waitFor();

async function atAccount(t, role, user) {
  const page = await openPage(t, browser, shop.urls[role][0], { viewport: { width: 320, height: 600 } });
  await signIn(page, user);
  await follow(page, "Account");
  await see(page, "Close the account");
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 320);
  return page;
}

async function order() {
  const [seller, buyer] = await Promise.all([shop.user("seller"), shop.user("buyer")]);
  const item = { name: "Lamp", category: 1, keywords: [], condition: "new", price: "10", quantity: 5 };
  const { item_id } = await seller.call("POST", "/items", item);
  await buyer.call("POST", "/cart/items", { item_id, quantity: 1 });
  const { purchase_id } = await buyer.call("POST", "/purchases", { card: CARD });
  return { seller, buyer, item_id, purchase_id };
}

for (const role of ["buyer", "seller"])
  test(`a ${role} changes the password, which ends the other sessions`, async (t) => {
    const user = await shop.user(role);
    const page = await atAccount(t, role, user);
    const change = (current, next, again = next) =>
      enter(page, { "Current password": current, "New password": next, "New password again": again });
    await change("a wrong guess", NEW);
    await see(page, "Current password is wrong");
    await change(PASSWORD, NEW, "battery stable");
    await see(page, "The two new passwords differ");
    await change(PASSWORD, "x".repeat(129));
    await see(page, /^New password must/);
    await change(PASSWORD, NEW);
    await toast(page, "Your password is changed");
    const left = await page.locator("[type=password]").evaluateAll((all) => all.map(({ value }) => value));
    assert.deepEqual(left, ["", "", ""]);
    await assert.rejects(user.call("GET", "/categories"), /invalid_session/);

    await follow(page, role === "buyer" ? "Orders" : "Sales");
    await see(page, /No (orders|sales) yet/);
    await press(page, "Sign out");
    await see(page, "Create an account");
    await enter(page, { Username: user.username, Password: PASSWORD });
    await see(page, "The username or the password is wrong");
    await enter(page, { Password: NEW });
    await page.getByRole("button", { name: "Sign out" }).waitFor();
  });

test("a seller is asked before the account closes, and what the dialog says is true", async (t) => {
  const { seller, buyer, item_id, purchase_id } = await order();
  const page = await atAccount(t, "seller", seller);
  await press(page, "Close account…");
  await page.getByRole("dialog").getByText("Your orders are not refunded").waitFor();
  await enter(page, { Password: "a wrong guess" });
  await see(page, "Password is wrong");
  await press(page, "Keep it");
  await buyer.call("GET", `/items/${item_id}`);

  await press(page, "Close account…");
  await enter(page, { Password: PASSWORD });
  await toast(page, "Your account is closed");
  await see(page, "Create an account");
  assert.equal(await page.getByText("Your session").count(), 0);
  await enter(page, { Username: seller.username, Password: PASSWORD });
  await see(page, "The username or the password is wrong");
  await assert.rejects(buyer.call("GET", `/items/${item_id}`), /item_not_found/);
  const [bought] = (await buyer.call("GET", "/purchases")).purchases;
  assert.deepEqual([bought.purchase_id, bought.lines[0].status], [purchase_id, "paid"]);
});

test("a buyer's closure whose reply was lost is confirmed by a retry, and the order stays", async (t) => {
  const { seller, buyer } = await order();
  const page = await atAccount(t, "buyer", buyer);
  const lose = async (route) => {
    await route.fetch();
    await route.fulfill({ status: 500, json: { code: "outcome_unknown" } });
  };
  await page.route("**/v1/account/close", lose, { times: 1 });
  await press(page, "Close account…");
  await page.getByRole("dialog").getByText("Your orders are not cancelled").waitFor();
  await enter(page, { Password: PASSWORD });
  await see(page, "may or may not have gone through");
  await press(page, "Close account");
  await toast(page, "Your account is closed");
  await see(page, "Create an account");
  assert.equal((await seller.call("GET", "/sales")).sales[0].status, "paid");
});
