// The frame around the views: navigation, the sign-in gate and the keyboard focus.

/** @import {View} from "./router.js" */
import { connection, isDirect } from "../api/failover.js";
import { session } from "../api/storage.js";
import { signIn, signOut } from "./account.js";
import { box, h, link, title } from "./dom.js";
import { button } from "./form.js";
import { alertBox, explain, MESSAGES, toasts } from "./messages.js";
import { href, refresh, route } from "./router.js";

/** @typedef {{role: "buyer" | "seller", views: Record<string, View>, tabs: Record<string, string>}} App */

const header = h("header");
const main = h("main");
let renders = 0;

/** @param {App} app */
export function start(app) {
  const state = h("span");
  connection.report = (text) => state.replaceChildren(text);
  const counterpart = isDirect && document.documentElement.dataset.counterpart;
  const links = box(
    "row",
    counterpart && link(counterpart, app.role === "buyer" ? "Sell on Agora" : "Shop on Agora"),
    link("docs", "API"),
  );
  document.body.append(header, main, h("footer", { className: "row spread muted" }, links, state), toasts);
  addEventListener("hashchange", () => {
    toasts.replaceChildren();
    render(app).then(() => scrollTo(0, 0));
  });
  addEventListener("refresh", (event) => render(app, /** @type {CustomEvent<string>} */ (event).detail));
  addEventListener("sessionexpired", () => render(app, MESSAGES.invalid_session));
  addEventListener("storage", ({ key }) => key === session.key && render(app));
  render(app);
}

/** @param {App} app */
async function render(app, warning = "") {
  const current = ++renders;
  const focused = document.activeElement?.id;
  header.replaceChildren(navigation(app));
  main.ariaBusy = "true";
  const content = await load(app).catch((error) => [
    title("This page did not load"),
    alertBox(explain(error)),
    box("row", button("Try again", refresh)),
  ]);
  // A slow view must not replace one that was asked for later.
  if (current !== renders) return;
  main.replaceChildren(box("stack", alertBox(warning), ...content));
  main.ariaBusy = null;
  const heading = main.querySelector("h1");
  document.title = `${heading?.textContent} · Agora`;
  ((focused && document.getElementById(focused)) || heading)?.focus({ preventScroll: true });
  if (warning) scrollTo(0, 0);
}

/** @param {App} app */
async function load({ role, views }) {
  const { name, query } = route();
  return session.get() ? views[Object.hasOwn(views, name) ? name : ""](query) : [signIn(role)];
}

/** @param {App} app */
function navigation({ role, tabs }) {
  const user = session.get();
  const links = Object.entries(tabs).map(([name, text]) =>
    h("a", { href: href(name), ariaCurrent: name === route().name ? "page" : null }, text),
  );
  return box(
    "row",
    h(
      "a",
      { href: "#/", className: "brand" },
      "Agora",
      role === "seller" && h("span", { className: "tag" }, "Seller"),
    ),
    user && h("nav", {}, ...links),
    user && box("row user", h("span", { className: "muted" }, user.username), button("Sign out", signOut)),
  );
}
