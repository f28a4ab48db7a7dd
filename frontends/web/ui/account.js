// Signing up, in and out.

import { call, newKey } from "../api/client.js";
import { session } from "../api/storage.js";
import { box, h, hint, link, title } from "./dom.js";
import { field, form, submit } from "./form.js";
import { go, refresh, route } from "./router.js";

const PITCH = {
  buyer: "Find new and used things from independent sellers.",
  seller: "List your items, manage your stock and follow your sales.",
};

/** @param {"buyer" | "seller"} role */
export function signIn(role) {
  const isNew = route().name === "join";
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
    if (isNew) go("");
    else refresh();
  }
  return box(
    "card stack narrow",
    title(isNew ? `Create a ${role} account` : "Sign in"),
    hint(PITCH[role]),
    form(
      enter,
      field("Username", "username", { autocomplete: "username", autocapitalize: "none" }),
      isNew && field("Display name", "display_name", { required: false, placeholder: "Optional" }),
      field("Password", "password", {
        type: "password",
        autocomplete: isNew ? "new-password" : "current-password",
      }),
      submit(isNew ? "Create account" : "Sign in"),
    ),
    isNew
      ? h("p", {}, "Have an account? ", link("#/", "Sign in"))
      : h("p", {}, "New here? ", link("#/join", "Create an account")),
  );
}

export async function signOut() {
  const closing = call("DELETE", "/session", undefined, `agora.logout.${newKey()}`);
  // The browser forgets the token even if no frontend answers.
  session.clear();
  go("");
  await closing;
}
