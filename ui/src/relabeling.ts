// Generates relabeling rules that drop metrics at the sender or in Varve.

import { segmentedControl, copyable, h, show, type Child } from "./dom";
import { escapeRegex, limitsSnippet } from "./limits-snippet";

const TARGETS = [
  ["prometheus", "Prometheus"],
  ["stack", "kube-prometheus-stack"],
  ["varve", "Varve"],
] as const;
type Target = (typeof TARGETS)[number][0];

let target: Target = "prometheus";

/** Escapes text for a regular expression inside a single-quoted YAML string. */
const literal = (text: string): string => escapeRegex(text).replaceAll("'", "''");

/** Renders the rules that drop `metrics` in `cluster`, or in all clusters if it is empty. */
export function relabeling(metrics: string[], cluster: string): HTMLElement {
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
    h("p", { class: "muted" }, `Add this ${place}. Prometheus then stops sending these metrics.`),
    copyable(`${lines.join("\n")}\n`),
  ];
  const common = rule("write_relabel_configs", "source_labels");
  const snippets: Record<Target, Child> = {
    prometheus: atSender("to the remote_write entry for Varve in prometheus.yml", common),
    stack: atSender(
      "under prometheusSpec.remoteWrite in the chart's values",
      rule("writeRelabelConfigs", "sourceLabels"),
    ),
    varve: limitsSnippet(common),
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
