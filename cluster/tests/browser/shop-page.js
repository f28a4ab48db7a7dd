// What a user does on the shop's pages.

import { PASSWORD } from "./shop-cluster.js";

export const ADDRESS = {
  "Full name": "Grace <u>Hopper</u>",
  "Street address": "1 Harbour Road\nFlat 2",
  City: "Leith",
  "Postal code": "EH6 6QU",
  Country: "Scotland",
};

export const press = (page, name) => page.getByRole("button", { name, exact: true }).press("Enter");
export const follow = (page, name) => page.getByRole("link", { name, exact: true }).press("Enter");
export const see = (page, text) => page.locator("main").getByText(text).first().waitFor();

/** Fills in a form by its labels. */
export async function fill(page, fields) {
  for (const [label, text] of Object.entries(fields))
    await page.getByLabel(label, { exact: true }).fill(text);
}

/** Fills in a form, and submits it from the keyboard. */
export async function enter(page, fields) {
  await fill(page, fields);
  await page.keyboard.press("Enter");
}

export async function signIn(page, user) {
  await enter(page, { Username: user.username, Password: PASSWORD });
  await page.getByRole("button", { name: "Sign out" }).waitFor();
}

export const pay = (page, number = "4111 1111 1111 1111", address = ADDRESS) =>
  enter(page, {
    ...address,
    "Name on card": "Ada",
    "Card number": number,
    Expiry: "1/60",
    "Security code": "737",
  });

/** The API gives the same response to a session that ended and to one that idled for five minutes. */
export async function expire(page) {
  const { token } = await page.evaluate(() => JSON.parse(localStorage.getItem("agora:/:session")));
  await page.request.delete(new URL("/v1/session", page.url()).href, {
    headers: { Authorization: `Bearer ${token}` },
  });
}
