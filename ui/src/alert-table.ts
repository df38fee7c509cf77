// The table of pending and firing alerts, grouped by name.

import { state, type Column, type Expansion } from "./components";
import { h, labels, type Child } from "./dom";
import { age, dateTime, long, plural } from "./format";
import { quote } from "./promql-string";
import { canProduce, link, type RuleCopy } from "./rules";

export interface Alert {
  labels: Record<string, string>;
  annotations: Record<string, string>;
  state: "firing" | "pending";
  /** Time at which the alert became active, in milliseconds since the epoch. 0 if unknown. */
  since: number;
  /** Whether the alert comes from a rule that Varve evaluates. */
  local: boolean;
}

const COLUMNS: Column[] = [
  ["Alert"],
  ["State"],
  ["Severity"],
  ["Cluster"],
  ["Active for", "n"],
  ["Summary and labels"],
];

/** Maximum numbers of alerts displayed for a collapsed and for an expanded group. */
const [COLLAPSED_ROWS, EXPANDED_ROWS] = [5, 500];

/** Returns whether an alert requires no action, like the Watchdog of kube-prometheus. */
export const isRoutine = ({ labels }: Alert): boolean => labels.severity === "none";

const clusterOf = (alert: Alert): string => alert.labels.cluster ?? "";

const summaryOf = ({ annotations }: Alert): string | undefined =>
  annotations.summary ?? annotations.description ?? annotations.message;

const summary = (text: string | undefined): Child => text && h("div", { class: "summary" }, text);

/** Returns a rank that is lower for a more urgent alert. */
function rank(alert: Alert): number {
  const severity = ["critical", "warning", "info", alert.labels.severity].indexOf(alert.labels.severity);
  return (isRoutine(alert) ? 20 : 0) + (alert.state === "firing" ? 0 : 10) + severity;
}

/** Renders the alerts, most urgent first. */
export function alertTable(alerts: Alert[], rules: RuleCopy[], expansion: Expansion): HTMLElement {
  const sorted = alerts.toSorted(
    (a, b) => rank(a) - rank(b) || clusterOf(a).localeCompare(clusterOf(b)) || a.since - b.since,
  );
  // Group alerts by name and label names. Within a group, most label values are equal.
  const groups = [
    ...Map.groupBy(sorted, ({ labels }) => JSON.stringify([labels.alertname, Object.keys(labels).sort()])),
  ];
  groups.sort(([a, some], [b, others]) => rank(some[0]!) - rank(others[0]!) || a.localeCompare(b));
  const rulesByName = Map.groupBy(rules, ({ rule }) => rule.name);
  return h(
    "table",
    { class: "alerts" },
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        COLUMNS.map(([name, kind]) => h("th", { scope: "col", class: kind }, name)),
      ),
    ),
    groups.map(([key, members]) =>
      group(key, members, rulesByName.get(members[0]!.labels.alertname ?? "") ?? [], expansion),
    ),
  );
}

/** Returns the URL of the graph of an alert's rule, or of its `ALERTS` series if the rule is unknown. */
function graphUrl(alert: Alert, rules: RuleCopy[]): string {
  const [name, cluster] = [alert.labels.alertname ?? "", clusterOf(alert)].map(quote);
  const copy = rules.find((copy) => canProduce(copy, alert.labels));
  return link(copy?.rule.query ?? `ALERTS{alertname=${name}, cluster=${cluster}}`);
}

/** Renders a group of alerts. Labels and summaries that are common to the group are shown once. */
function group(key: string, alerts: Alert[], rules: RuleCopy[], expansion: Expansion): HTMLElement {
  const first = alerts[0]!;
  const isCommon = (field: (alert: Alert) => unknown): boolean =>
    alerts.length > 1 && alerts.every((alert) => field(alert) === field(first));
  const common = Object.fromEntries(
    Object.entries(first.labels).filter(
      ([name]) => name !== "cluster" && isCommon(({ labels }) => labels[name]),
    ),
  );
  const hasCommonSummary = isCommon(summaryOf);
  const collapsedRows = isRoutine(first) && alerts.length > 1 ? 0 : COLLAPSED_ROWS;
  const shown = alerts.slice(0, expansion.has(key) ? EXPANDED_ROWS : collapsedRows);
  const rows = shown.map((alert) => [
    h("td", null, state(alert.state, isRoutine(alert) ? "idle" : alert.state === "firing" ? "bad" : "warn")),
    h("td", null, alert.labels.severity),
    h(
      "td",
      null,
      clusterOf(alert) && h("a", { href: graphUrl(alert, rules) }, h("b", null, clusterOf(alert))),
    ),
    h(
      "td",
      { class: "n", title: alert.since > 0 ? `since ${dateTime(alert.since)}` : "" },
      alert.since > 0 && age((Date.now() - alert.since) / 1000),
    ),
    h(
      "td",
      { class: "wide" },
      !hasCommonSummary && summary(summaryOf(alert)),
      labels(alert.labels, "alertname", "cluster", "severity", ...Object.keys(common)),
    ),
  ]);
  if (alerts.length > 1) {
    const clusters = new Set(alerts.map(clusterOf)).size;
    const total = `${plural(alerts.length, "alert")}${clusters > 1 ? ` in ${long(clusters)} clusters` : ""}`;
    rows.unshift([
      h(
        "td",
        { colspan: 4 },
        alerts.length > collapsedRows ? expansion.button(key, total) : total,
        shown.length > 0 && shown.length < alerts.length && h("small", null, ` (${shown.length} shown)`),
      ),
      h(
        "td",
        { class: "wide" },
        hasCommonSummary && summary(summaryOf(first)),
        labels(common, "alertname", "severity"),
      ),
    ]);
  }
  const title = h(
    "th",
    { rowspan: rows.length, scope: "rowgroup" },
    h("a", { href: graphUrl(first, rules) }, first.labels.alertname),
  );
  return h(
    "tbody",
    { "data-key": key },
    rows.map((cells, i) => h("tr", null, i === 0 && title, cells)),
  );
}
