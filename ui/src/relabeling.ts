// Generates relabeling rules that drop metrics at the sender or in Varve.

import { segmentedControl, copyable, h, show } from "./dom";

const TARGETS = [
  ["prometheus", "Prometheus"],
  ["stack", "kube-prometheus-stack"],
  ["varve", "Varve"],
] as const;
type Target = (typeof TARGETS)[number][0];

let target: Target = "prometheus";

/** Escapes text for a regular expression inside a single-quoted YAML string. */
const literal = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&").replaceAll("'", "''");

/** Renders the rules that drop `metrics` in `cluster`, or in all clusters if it is empty. */
export function relabeling(metrics: string[], cluster: string): HTMLElement {
  if (metrics.length === 0) {
    return h("p", { class: "muted" }, "Select metrics to generate a relabeling rule that drops them.");
  }
  const names = metrics.map(literal).join("|");
  const regex = cluster === "" ? names : `(${names});${literal(cluster)}`;
  const labels = cluster === "" ? "[__name__]" : "[__name__, cluster]";
  const text: Record<Target, [string, string]> = {
    prometheus: [
      "Add this to the remote_write entry for Varve in prometheus.yml. Prometheus then stops sending these metrics.",
      `write_relabel_configs:
  - source_labels: ${labels}
    regex: '${regex}'
    action: drop
`,
    ],
    stack: [
      "Add this under prometheusSpec.remoteWrite in the chart's values. Prometheus then stops sending these metrics.",
      `writeRelabelConfigs:
  - sourceLabels: ${labels}
    regex: '${regex}'
    action: drop
`,
    ],
    varve: [
      "Add this to the file set in limits.file. Varve reloads the file when it changes and applies the rule to all senders.",
      `defaults:
  write_relabel_configs:
    - source_labels: ${labels}
      regex: '${regex}'
      action: drop
`,
    ],
  };
  const snippet = h("div", null);
  const draw = (selected: Target): void => {
    target = selected;
    const [where, yaml] = text[selected];
    show(snippet, h("p", { class: "muted" }, where), copyable(yaml));
  };
  draw(target);
  return h(
    "div",
    { class: "setup" },
    h("h2", null, `Drop ${metrics.length === 1 ? metrics[0] : `${metrics.length} metrics`}`),
    segmentedControl("Where", TARGETS, target, draw),
    snippet,
  );
}
