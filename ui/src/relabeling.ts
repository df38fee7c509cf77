// Generates relabeling rules that drop metrics at the sender or in Varve.

import { segmentedControl, copyable, h, show, type Child } from "./dom";
import { escapeRegex, replacingSnippet, type TenantLimits } from "./limits-snippet";

const TARGETS = [
  ["prometheus", "Prometheus"],
  ["stack", "kube-prometheus-stack"],
  ["varve", "Varve"],
] as const;
type Target = (typeof TARGETS)[number][0];

let target: Target = "prometheus";

/** Escapes text for a regular expression inside a single-quoted YAML string. */
const literal = (text: string): string => escapeRegex(text).replaceAll("'", "''");

/** The default value of each key of a relabeling rule, except for the action. */
const DEFAULTS: Record<string, unknown> = {
  source_labels: [],
  separator: ";",
  regex: "(.*)",
  modulus: 0,
  target_label: "",
  replacement: "$1",
};

/** Returns the YAML lines of a rule, without the keys that have their default value. */
const ruleLines = (rule: Record<string, unknown>): string[] =>
  Object.entries(rule)
    .filter(([key, value]) => JSON.stringify(value) !== JSON.stringify(DEFAULTS[key]))
    .map(([key, value], i) => `  ${i === 0 ? "-" : " "} ${key}: ${JSON.stringify(value)}`);

/** Renders the rules that drop `metrics` in `cluster`, or in all clusters if it is empty. */
export function relabeling(metrics: string[], cluster: string, tenants: TenantLimits[] | Error): HTMLElement {
  const names = metrics.map(literal).join("|");
  const regex = cluster === "" ? names : `(${names});${literal(cluster)}`;
  const labels = cluster === "" ? "[__name__]" : "[__name__, cluster]";
  const rule = (list: string, sourceLabels: string): string[] => [
    `${list}:`,
    `  - ${sourceLabels}: ${labels}`,
    `    regex: '${regex}'`,
    "    action: drop",
  ];
  const atSender = (place: string, lines: string[]): Child => [
    h(
      "p",
      { class: "muted" },
      `Add this ${place}, after any existing rules. Prometheus then stops sending these metrics.`,
    ),
    copyable(`${lines.join("\n")}\n`),
  ];
  const common = rule("write_relabel_configs", "source_labels");
  const snippets: Record<Target, Child> = {
    prometheus: atSender("to the remote_write entry for Varve in prometheus.yml", common),
    stack: atSender(
      "under prometheusSpec.remoteWrite in the chart's values",
      rule("writeRelabelConfigs", "sourceLabels"),
    ),
    // The new rule is last, because the page shows the names that result from the existing rules.
    varve: replacingSnippet(tenants, (limits) =>
      common.toSpliced(1, 0, ...limits.write_relabel_configs.flatMap(ruleLines)),
    ),
  };
  const snippet = h("div", null);
  const draw = (selected: Target): void => show(snippet, snippets[(target = selected)]);
  draw(target);
  return h(
    "div",
    { class: "setup" },
    h("h2", null, `Drop ${metrics.length === 1 ? metrics[0] : `${metrics.length} metrics`}`),
    segmentedControl("Where", TARGETS, target, draw),
    snippet,
  );
}
