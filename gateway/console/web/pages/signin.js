// Asks for a token.

import { token } from "../api.js";
import { h, submits } from "../dom.js";
import { code, field, notice } from "../widgets.js";

/** @param {Error} [refusal] */
export function signIn(refusal) {
  const onsubmit = submits((value) => {
    token.set(value("token").trim());
    if (location.hash === "#/sign-in") history.replaceState(null, "", "#/");
    location.reload();
  });
  return [
    h(
      "form.card.stack.sign-in",
      { onsubmit },
      h("h1", {}, "Sign in"),
      h(
        "p.note",
        {},
        "An administrator makes a token with ",
        code("millrace tokens create NAME"),
        ". It stays in this tab until you close it.",
      ),
      token.get() && refusal && notice("problem", "The token was refused", refusal.message),
      field("Token", "input", {
        name: "token",
        type: "password",
        required: true,
        autofocus: true,
        placeholder: "millrace_…",
      }),
      h("button.primary", {}, "Sign in"),
    ),
  ];
}
