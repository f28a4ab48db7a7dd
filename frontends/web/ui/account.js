// Signing up, in and out.

import { call, newKey } from "../api/client.js";
import { endsSession } from "../api/problem.js";
import { isSignedIn, session } from "../api/storage.js";
import { modal } from "./dialog.js";
import { box, h, hint, title } from "./dom.js";
import { field, form, submit } from "./form.js";
import { alertBox, MESSAGES } from "./messages.js";
import { go, refresh, route } from "./router.js";

const role = document.documentElement.dataset.role === "seller" ? "seller" : "buyer";
const PITCH = {
  buyer: "Find new and used things from independent sellers.",
  seller: "List your items, manage your stock and follow your sales.",
};

/**
 * Switches between its two forms in place, so that the page stays where the user wanted to go.
 * @param {"sign in" | "join"} mode
 * @param {(text: string) => HTMLElement} heading
 * @param {string} reason
 * @param {() => void} done
 * @returns {HTMLElement}
 */
function accountForm(mode, heading, reason, done) {
  const isNew = mode === "join";
  let created = "";
  /** @param {Record<string, string>} values */
  async function enter(values) {
    const username = values.username.trim();
    const credentials = { username, password: values.password };
    if (isNew && created !== username)
      await call("POST", `/${role}s`, {
        ...credentials,
        display_name: values.display_name.trim() || username,
      });
    created = username;
    const opened = await call("POST", "/sessions", credentials, `agora.login.${newKey()}`);
    session.set({ token: opened.token, id: opened[`${role}_id`], username });
    done();
  }
  /** @param {Event} event */
  function onclick(event) {
    event.preventDefault();
    const other = accountForm(isNew ? "sign in" : "join", heading, reason, done);
    element.replaceWith(other);
    other.querySelector("input")?.focus();
  }
  const value = (!isNew && session.get()?.username) || "";
  const element = box(
    "stack",
    heading(isNew ? `Create a ${role} account` : "Sign in"),
    hint(reason),
    form(
      enter,
      field("Username", "username", { value, autocomplete: "username", autocapitalize: "none" }),
      isNew && field("Display name", "display_name", { required: false, placeholder: "Optional" }),
      field("Password", "password", {
        type: "password",
        autocomplete: isNew ? "new-password" : "current-password",
      }),
      submit(isNew ? "Create account" : "Sign in"),
    ),
    isNew
      ? h("p", {}, "Have an account? ", h("a", { href: "#/", onclick }, "Sign in"))
      : h("p", {}, "New here? ", h("a", { href: "#/join", onclick }, "Create an account")),
    !isNew && hint("Forgot your password? Ask whoever runs this shop to reset it."),
  );
  return element;
}

/** Stands in for a view that needs a session. */
export function signInPage() {
  const isNew = route().name === "join";
  return [
    session.get() && alertBox(MESSAGES.invalid_session),
    box(
      "card narrow",
      accountForm(isNew ? "join" : "sign in", title, PITCH[role], () => (isNew ? go("") : refresh())),
    ),
  ];
}

/**
 * Opens over the page, which therefore keeps whatever was typed. Resolves with whether the user signed in.
 * @returns {Promise<boolean>}
 */
export function askToSignIn(reason = PITCH[role]) {
  if (document.getElementById("sign-in")) return Promise.resolve(false);
  const close = () => dialog.close();
  const why = session.get() ? MESSAGES.invalid_session : reason;
  const content = accountForm("sign in", (text) => h("h2", {}, text), why, close);
  const dismiss = h("button", { className: "close", ariaLabel: "Close", onclick: close }, "×");
  const dialog = modal("Sign in", box("card", content, dismiss));
  dialog.id = "sign-in";
  if (session.get()) /** @type {HTMLElement} */ (content.querySelector("[type=password]")).focus();
  return new Promise((resolve) =>
    dialog.addEventListener("close", () => {
      dispatchEvent(new Event("sessionchange"));
      resolve(isSignedIn());
    }),
  );
}

/**
 * Runs `action`, after a sign-in if it needs one.
 * @type {(reason: string, action: () => Promise<void>) => Promise<void>}
 */
export async function withSession(reason, action) {
  try {
    if (isSignedIn()) return await action();
  } catch (error) {
    if (!endsSession(error)) throw error;
  }
  if (await askToSignIn(reason)) await action();
}

export async function signOut() {
  const closing = call("DELETE", "/session", undefined, `agora.logout.${newKey()}`);
  // The browser forgets the token even if no frontend answers.
  session.clear();
  go("");
  await closing.catch((error) => {
    if (!endsSession(error)) throw error;
  });
}
