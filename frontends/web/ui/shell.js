// The frame around the views: navigation, the sign-in gate and the keyboard focus.
//
// Loading a view keeps the user's work in progress: the open dialogs, and the fields that they typed in. Only going
// elsewhere, or a change of user, discards it. A delivery address also survives going elsewhere, in memory only.

/**
 * @import {Child} from "./dom.js"
 * @import {View} from "./router.js"
 */
import { connection, isDirect } from "../api/failover.js";
import { endsSession } from "../api/problem.js";
import { isSignedIn, session } from "../api/storage.js";
import { askToSignIn, signInPage, signOut } from "./account.js";
import { box, h, link, title } from "./dom.js";
import { guardDoubleClicks } from "./double-click.js";
import { button } from "./form.js";
import { alertBox, explain, toast, toasts } from "./messages.js";
import { savePlace } from "./place.js";
import { href, refresh, route } from "./router.js";

/**
 * @typedef {object} App
 * @property {"buyer" | "seller"} role
 * @property {Record<string, View>} views
 * @property {Record<string, Child[]>} tabs
 * @property {string[]} [publicViews] need no session
 * @property {() => void} [onRender]
 */

const header = h("header");
const view = box("");
const main = h("main", {}, view);
/** @type {Map<string, HTMLInputElement | HTMLTextAreaElement>} The view's fields that the user typed in, by name. */
const typed = new Map();
let rendering = new AbortController();
/** @type {number | undefined} The user for whom the view was loaded. */
let viewer;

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
  guardDoubleClicks();
  view.oninput = ({ target }) => {
    if (target instanceof HTMLInputElement || target instanceof HTMLTextAreaElement)
      typed.set(target.name, target);
  };
  addEventListener("hashchange", () => {
    const address = [...typed].filter(([, field]) => field.autocomplete.startsWith("shipping"));
    discardWork();
    for (const [name, field] of address) typed.set(name, Object.assign(field, { ariaInvalid: null }));
    toasts.replaceChildren();
    render(app);
  });
  addEventListener("refresh", () => render(app));
  addEventListener("sessionneeded", async () => {
    if ((await askToSignIn()) && session.get()?.id === viewer) toast("You are signed in. Try that again.");
  });
  // An expiry keeps the view, with its half-typed forms. A sign-out or another user does not.
  const followSession = () =>
    session.get()?.id === viewer ? header.replaceChildren(navigation(app)) : render(app);
  addEventListener("sessionchange", followSession);
  addEventListener("storage", ({ key }) => key === session.key && followSession());
  render(app);
}

export function discardWork() {
  typed.clear();
  for (const dialog of main.querySelectorAll("dialog")) dialog.remove();
}

function noteViewer() {
  const user = isSignedIn() ? session.get()?.id : undefined;
  if (user !== viewer) discardWork();
  viewer = user;
}

/** @param {App} app */
async function render(app) {
  rendering.abort();
  rendering = new AbortController();
  const left = rendering.signal;
  noteViewer();
  header.replaceChildren(navigation(app));
  main.ariaBusy = "true";
  const content = await load(app, left)
    .catch((error) => (endsSession(error) ? load(app, left) : Promise.reject(error)))
    .catch((error) => [
      title("This page did not load"),
      alertBox(explain(error)),
      box("row", button("Try again", refresh)),
    ]);
  // A slow view must not replace one that was asked for later.
  if (left.aborted) return;
  if (!isSignedIn()) noteViewer();
  const focused = /** @type {HTMLElement} */ (document.activeElement);
  const restorePlace = savePlace(view);
  view.replaceChildren(box("stack", ...content));
  for (const [name, field] of typed) view.querySelector(`[name="${name}"]`)?.replaceWith(field);
  main.ariaBusy = null;
  const heading = main.querySelector("h1");
  document.title = `${heading?.textContent} · Agora`;
  const successor = main.contains(focused) ? focused : document.getElementById(focused.id);
  (successor ?? heading)?.focus({ preventScroll: true });
  restorePlace();
  app.onRender?.();
}

/** @type {(app: App, left: AbortSignal) => Promise<Child[]>} */
async function load({ views, publicViews = [] }, left) {
  const { name, query } = route();
  const known = Object.hasOwn(views, name) ? name : "";
  const isOpen = isSignedIn() || (name !== "join" && publicViews.includes(known));
  return isOpen ? views[known](query, left) : signInPage();
}

/** @param {App} app */
function navigation({ role, tabs, publicViews = [] }) {
  const user = session.get();
  const links = Object.entries(tabs).map(([name, content]) =>
    h("a", { href: href(name), ariaCurrent: name === route().name ? "page" : null }, ...content),
  );
  return box(
    "row",
    h(
      "a",
      { href: "#/", className: "brand" },
      "Agora",
      role === "seller" && h("span", { className: "tag" }, "Seller"),
    ),
    (user || publicViews.length > 0) && h("nav", {}, ...links),
    user?.token
      ? box("row user", h("span", { className: "muted" }, user.username), button("Sign out", signOut))
      : box("row user guest", button("Sign in", askToSignIn)),
  );
}
