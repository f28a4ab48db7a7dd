// The account page: a new password, and closing the account.

import { call } from "../api/client.js";
import { codeOf, Problem } from "../api/problem.js";
import { session } from "../api/storage.js";
import { ask } from "./dialog.js";
import { box, card, h, hint, title } from "./dom.js";
import { button, field, form, submit } from "./form.js";
import { toast } from "./messages.js";
import { href } from "./router.js";

const CONSEQUENCES = {
  buyer: [
    "Your orders are not cancelled, and you can no longer follow or cancel them.",
    "Your cart is erased, and so is each delivery address once nothing is left to ship to it.",
    "Your name and your orders stay on record, and the username stays taken.",
  ],
  seller: [
    "Your items go off sale.",
    "Your orders are not refunded, and you can no longer ship or refund them. Do that first.",
    "Your name and your sales stay on record, and the username stays taken.",
  ],
};

/** @type {(label: string, name: string, autocomplete: AutoFill) => HTMLElement} */
const password = (label, name, autocomplete) => field(label, name, { type: "password", autocomplete });

/** @type {(field: string) => (error: unknown) => never} */
const blame = (field) => (error) => {
  if (codeOf(error) !== "bad_credentials") throw error;
  throw new Problem({ code: "bad_credentials", field, detail: `${field} is wrong` });
};

/** @type {(role: "buyer" | "seller") => import("./router.js").View} */
export const ownAccount = (role) => async () => [
  title("Account"),
  box(
    "columns even",
    card("Password", hint("Changing it signs you out everywhere else."), passwordForm()),
    card(
      "Close the account",
      ...CONSEQUENCES[role].map(hint),
      box(
        "row",
        button("Close account…", () => close(role), { id: "close-account", className: "danger" }),
      ),
    ),
  ),
];

function passwordForm() {
  const element = form(
    async ({ current_password, new_password, repeated }) => {
      if (repeated !== new_password)
        throw new Problem({ code: "", field: "repeated", detail: "the two new passwords differ" });
      await call("PUT", "/password", { current_password, new_password }).catch(blame("current_password"));
      element.reset();
      toast("Your password is changed.");
    },
    // Tells a password manager which entry to update.
    h("input", { hidden: true, autocomplete: "username", defaultValue: session.get()?.username }),
    password("Current password", "current_password", "current-password"),
    password("New password", "new_password", "new-password"),
    password("New password again", "repeated", "new-password"),
    submit("Change password"),
  );
  return element;
}

/** @param {"buyer" | "seller"} role */
function close(role) {
  const fields = [
    h(
      "p",
      { className: "danger" },
      `This can't be undone. Nobody can sign in as ${session.get()?.username} again.`,
    ),
    ...CONSEQUENCES[role].map((text) => h("p", {}, text)),
    password("Password", "password", "current-password"),
  ];
  /** @param {Record<string, string>} values */
  async function confirm(values) {
    await call("POST", "/account/close", values).catch(blame("password"));
    session.clear();
    // A navigation would clear the confirmation.
    history.replaceState(history.state, "", href(""));
    return "Your account is closed.";
  }
  ask("Close your account?", "Close account", fields, confirm, "Keep it");
}
