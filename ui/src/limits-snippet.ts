// Generates entries for the limits file. The UI cannot change limits, so the user copies the entries.

import { copyable, h, type Child } from "./dom";
import { defaultTenant, tenant } from "./settings";

/** Escapes text for a regular expression. */
export const escapeRegex = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

/** Renders the YAML `lines` as the limits of `tenants`, which are separated by `|`. */
export function limitsSnippet(lines: string[], tenants = tenant.value || defaultTenant): Child {
  const limits = lines.map((line) => `    ${line}\n`).join("");
  const entries = tenants.split("|").map((name) => `  ${JSON.stringify(name)}:\n${limits}`);
  return [
    h(
      "p",
      { class: "muted" },
      "Merge this into the file set in limits.file, or into the Helm value limits. It applies without a restart.",
    ),
    copyable(`tenants:\n${entries.join("")}`),
  ];
}
