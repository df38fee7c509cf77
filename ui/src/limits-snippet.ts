// Generates entries for the limits file. The UI cannot change limits, so the user copies the entries.

import { callAs } from "./api";
import { copyable, h, type Child } from "./dom";
import { tenant } from "./settings";

/** The effective limits of a tenant, including the limits that it inherits from the defaults. */
export interface TenantLimits {
  tenant: string;
  limits: {
    write_relabel_configs: Record<string, unknown>[];
    max_series_per_metric_overrides: Record<string, number>;
  };
}

/** Fetches the limits of each selected tenant. */
export function fetchLimits(signal: AbortSignal): Promise<TenantLimits[]> {
  const fetchOne = async (id: string): Promise<TenantLimits> =>
    (await callAs<{ tenants: [TenantLimits] }>(id, "status/tenant", {}, signal)).data.tenants[0];
  return Promise.all([...new Set(tenant.value.split("|"))].map(fetchOne));
}

/** Escapes text for a regular expression. */
export const escapeRegex = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

function snippet(instruction: string, tenants: [name: string, lines: string[]][]): Child {
  const entries = tenants.flatMap(([name, lines]) => [
    `  ${JSON.stringify(name)}:`,
    ...lines.map((line) => `    ${line}`),
  ]);
  return [
    h(
      "p",
      { class: "muted" },
      `Edit the file set in limits.file, or the Helm value limits. ${instruction} The change applies without a restart.`,
    ),
    copyable(`tenants:\n${entries.join("\n")}\n`),
    entries.some((line) => /\$\{[a-z_]/i.test(line)) &&
      h("p", { class: "warning" }, "If Varve runs with --config-expand-env, write each ${name} as $${name}."),
  ];
}

/** Renders YAML `lines` that apply in addition to the defaults. `tenants` are separated by `|`. */
export const additiveSnippet = (tenants: string, lines: string[]): Child =>
  snippet(
    "Add this entry to the tenant's existing entries.",
    tenants.split("|").map((name) => [name, lines]),
  );

/** Renders a limit that replaces the default, so `lines` must repeat the entries that are in effect. */
export function replacingSnippet(
  tenants: TenantLimits[] | Error,
  lines: (limits: TenantLimits["limits"]) => string[],
): Child {
  if (tenants instanceof Error)
    return h(
      "p",
      { class: "error" },
      `Failed to read the current limits, which the snippet must include: ${tenants.message}`,
    );
  return snippet(
    "This key replaces the default, so it includes all entries that are in effect.",
    tenants.map(({ tenant, limits }) => [tenant, lines(limits)]),
  );
}
