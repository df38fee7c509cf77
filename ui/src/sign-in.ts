// The form that replaces a page if the server requires authentication.

import { errorMessage } from "./components";
import { h } from "./dom";
import { defaultTenant, remove, tenant, token } from "./settings";

/** Renders the form. `error` is the server's response to the current token. */
export function signIn(error: string): HTMLElement {
  // An HTTP header can contain only printable ASCII characters.
  const tokenInput = h("input", { type: "password", required: true, pattern: "[ -~]+", autocomplete: "off" });
  const tenantInput = h("input", {
    value: tenant.value,
    placeholder: defaultTenant,
    spellcheck: "false",
    autocomplete: "off",
  });
  const onsubmit = (event: Event): void => {
    event.preventDefault();
    // The previous token may have expired without a sign-out.
    remove("history:", "sessionStorage");
    tenant.override(tenantInput.value.trim());
    token.value = tokenInput.value.trim();
  };
  return h(
    "form",
    { class: "setup sign-in", onsubmit },
    h("h1", null, "Sign in"),
    h("p", null, "Enter a user's token or a JWT. The browser keeps the token until you close this tab."),
    token.value !== "" && errorMessage(error),
    h("label", { class: "field" }, "Token", tokenInput),
    h("label", { class: "field" }, "Tenant", tenantInput),
    h("button", { type: "submit", class: "primary" }, "Sign in"),
  );
}
