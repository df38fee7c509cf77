// The table of rules that Varve evaluates, with the outcome of their last evaluation.

import { h, labels, type Child } from "./dom";
import { age, dateTime, duration, long } from "./format";
import { state, table, type Column } from "./components";
import { pageUrl } from "./url-state";

interface Rule {
  type: "alerting" | "recording";
  name: string;
  query: string;
  state?: "firing" | "pending" | "inactive";
  health: "ok" | "err" | "unknown";
  lastError?: string;
  evaluationTime: number;
  lastEvaluation: string;
  labels: Record<string, string>;
}

export interface Group {
  name: string;
  /** The rule file. For a group that is evaluated per label value, it ends in `(label="value")`. */
  file: string;
  rules: Rule[];
  /** The input that the next evaluation waits for, and the time at which it was due. */
  waiting?: { for: string; since: string };
}

export type StateFilter = "all" | "firing" | "pending";

/** Maximum number of rows. A fleet of clusters can have thousands of rules. */
const MAX_ROWS = 300;

const COLUMNS: Column[] = [
  ["State"],
  ["Rule", "wide"],
  ["Group"],
  ["Last evaluation", "n"],
  ["Duration", "n"],
];

/** Returns the URL of the Query page for an expression. */
export const link = (expression: string): string =>
  pageUrl("query", { "g0.expr": expression, "g0.tab": "0" });

function stateOf({ health, state: alertState }: Rule): HTMLElement {
  if (health === "err") return state("failing", "bad");
  if (alertState === "firing") return state(alertState, "bad");
  if (alertState === "pending") return state(alertState, "warn");
  return health === "ok" ? state(alertState ?? "ok", "good") : state("not evaluated", "idle");
}

/** Describes the input that a group waits for, or returns `undefined` if it is not waiting. */
function waitOf({ waiting }: Group): HTMLElement | undefined {
  if (!waiting) return undefined;
  const waited = age((Date.now() - Date.parse(waiting.since)) / 1000);
  return h("p", null, state("waiting", "warn"), ` for ${waiting.for} (${waited})`);
}

/** Returns the cluster of a rule, or `undefined` if it applies to all clusters. */
function clusterOf({ file }: Group, { labels }: Rule): string | undefined {
  return labels.cluster ?? /\(cluster="(.*)"\)$/.exec(file)?.[1];
}

/** Renders the rules that match the filters, failing rules first. */
export function ruleTable(
  groups: Group[],
  filters: { state: StateFilter; cluster: string; matches: (...texts: string[]) => boolean },
): Child {
  const { cluster, matches } = filters;
  const order = { err: 0, unknown: 1, ok: 2 };
  const rows = groups
    .flatMap((group) => group.rules.map((rule) => ({ group, rule })))
    .filter(({ rule }) => filters.state === "all" || rule.state === filters.state)
    // A rule without a cluster matches every cluster filter.
    .filter(({ group, rule }) => [cluster, undefined].includes(clusterOf(group, rule)) || cluster === "")
    .filter(({ group: { name, file, waiting }, rule }) => {
      return matches(
        rule.name,
        rule.query,
        name,
        file,
        rule.lastError ?? "",
        waiting ? `waiting for ${waiting.for}` : "",
        ...Object.entries(rule.labels).flat(),
      );
    })
    .sort((a, b) => order[a.rule.health] - order[b.rule.health]);
  if (groups.length === 0) {
    return h(
      "p",
      { class: "muted" },
      "No rules are configured. Set ruler.rule_files or upload rule groups through the API.",
    );
  }
  return [
    table(
      COLUMNS,
      rows.slice(0, MAX_ROWS).map(({ group, rule }) => {
        const at = Date.parse(rule.lastEvaluation);
        const each = /\((\w+=".*")\)$/.exec(group.file)?.[1];
        const text = [
          h("a", { href: link(rule.query) }, h("b", null, rule.name)),
          " ",
          labels(rule.labels),
          h("small", { class: "mono" }, rule.query),
          rule.lastError && h("p", { class: "error" }, rule.lastError),
          waitOf(group),
        ];
        const when = h("span", { title: dateTime(at) }, `${age((Date.now() - at) / 1000)} ago`);
        return {
          cells: [
            stateOf(rule),
            text,
            h("span", { title: group.file }, group.name, each && h("small", null, " ", each)),
            rule.health === "unknown" ? "–" : when,
            rule.health === "unknown" ? "–" : duration(rule.evaluationTime),
          ],
        };
      }),
    ),
    rows.length === 0 && h("p", { class: "muted" }, "No matches."),
    rows.length > MAX_ROWS &&
      h(
        "p",
        { class: "muted" },
        `${long(rows.length - MAX_ROWS)} more rules. Use the filter to narrow the list.`,
      ),
  ];
}
