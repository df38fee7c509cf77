// The table of rules that Varve evaluates, with the outcome of their last evaluation.

import { h, labels, type Child } from "./dom";
import { age, dateTime, duration, long, plural } from "./format";
import { state, table, type Column, type Expansion, type Row } from "./components";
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
  /** The input that the next evaluation waits for, and the time at which it was due. */
  waiting?: { for: string; since: string };
}

export interface Group {
  name: string;
  /** The rule file. For a group that is evaluated per label value, it ends in `(label="value")`. */
  file: string;
  rules: Rule[];
}

/** A rule in its group. A rule of a `for_each` group has one copy for each label value. */
export interface RuleCopy {
  group: Group;
  rule: Rule;
  /** The identity of the rule, which all of its copies share. */
  key: string;
  each?: { label: string; value: string };
}

export type StateFilter = "all" | "firing" | "pending";

/** Maximum number of rules displayed. The filters apply to all rules. */
const MAX_ROWS = 300;

const COLUMNS: Column[] = [
  ["State"],
  ["Rule", "wide"],
  ["Group", "text"],
  ["Last evaluation", "n"],
  ["Duration", "n", "Duration of the last evaluation of all copies"],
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

/** Describes the input that a rule waits for, or returns `undefined` if it is not waiting. */
function waitOf({ waiting }: Rule): HTMLElement | undefined {
  if (!waiting) return undefined;
  const waited = age((Date.now() - Date.parse(waiting.since)) / 1000);
  return h("p", null, state("waiting", "warn"), ` for ${waiting.for} (${waited})`);
}

/** Returns the rules of all groups. */
export function ruleCopies(groups: Group[]): RuleCopy[] {
  return groups.flatMap((group) => {
    const [, file = group.file, label, value = ""] = /^(.*) \(([^=]+)="(.*)"\)$/.exec(group.file) ?? [];
    const each = label === undefined ? undefined : { label, value: value.replace(/\\(["\\])/g, "$1") };
    return group.rules.map((rule, index) => ({
      group,
      rule,
      each,
      key: JSON.stringify([file, label, group.name, index, rule.name]),
    }));
  });
}

/** Returns whether an alert with the given labels can come from a rule that has the alert's name. */
export const canProduce = ({ rule, each }: RuleCopy, alert: Record<string, string>): boolean =>
  rule.type === "alerting" &&
  (!each || alert[each.label] === each.value) &&
  Object.entries(rule.labels).every(([name, value]) => value.includes("{{") || (alert[name] ?? "") === value);

/** Returns the cluster of a rule, or `undefined` if it applies to all clusters. */
export const clusterOf = ({ rule, each }: RuleCopy): string | undefined =>
  each?.label === "cluster"
    ? each.value
    : rule.labels.cluster?.includes("{{")
      ? undefined
      : rule.labels.cluster;

/** Returns a rank that is lower for a rule that needs more attention. */
function rank({ rule }: RuleCopy): number {
  const active = rule.labels.severity === "none" ? undefined : rule.state;
  return [
    rule.health === "err",
    !!rule.waiting,
    active === "firing",
    active === "pending",
    rule.health === "unknown",
    true,
  ].indexOf(true);
}

/** Renders the rules that match the filters, failing rules first. The copies of a rule share a row. */
export function ruleTable(
  all: RuleCopy[],
  filters: { state: StateFilter; cluster: string; matches: (...texts: string[]) => boolean },
  expansion: Expansion,
): Child {
  if (all.length === 0) {
    return h(
      "p",
      { class: "muted" },
      "No rules are configured. Set ruler.rule_files or upload rule groups through the API.",
    );
  }
  const { cluster, matches } = filters;
  const visible = all
    .filter(({ rule }) => filters.state === "all" || rule.state === filters.state)
    // A rule without a cluster matches every cluster filter.
    .filter((copy) => [cluster, undefined].includes(clusterOf(copy)) || cluster === "")
    .filter(({ group: { name, file }, rule }) =>
      matches(
        rule.name,
        rule.query,
        name,
        file,
        rule.lastError ?? "",
        rule.waiting ? `waiting for ${rule.waiting.for}` : "",
        ...Object.entries(rule.labels).flat(),
      ),
    )
    .sort((a, b) => rank(a) - rank(b));
  const rules = [...Map.groupBy(visible, ({ key }) => key).values()];
  return [
    table(
      COLUMNS,
      rules.slice(0, MAX_ROWS).flatMap((copies) => rows(copies, expansion)),
    ),
    rules.length === 0 && h("p", { class: "muted" }, "No matches."),
    rules.length > MAX_ROWS &&
      h(
        "p",
        { class: "muted" },
        `${plural(rules.length - MAX_ROWS, "more rule")}. Use the filter to narrow the list.`,
      ),
  ];
}

/** Returns the row of a rule, which shows its first copy. If the row is expanded, all copies follow. */
function rows(copies: RuleCopy[], expansion: Expansion): Row[] {
  const { group, rule, key, each } = copies[0]!;
  const hasCopies = copies.length > 1;
  const title = [
    h("a", { href: link(rule.query) }, h("b", null, rule.name)),
    " ",
    labels(rule.labels, each?.label ?? ""),
    h("div", { class: "muted mono excerpt", title: rule.query }, rule.query),
  ];
  const origin = [
    h("div", { title: group.file }, group.name),
    each &&
      (hasCopies
        ? expansion.button(key, `${long(copies.length)} copies by ${each.label}`)
        : labels({ [each.label]: each.value })),
  ];
  const details = (hasCopies && expansion.has(key) ? copies : []).map((copy) => ({
    cells: cells([copy], h("a", { href: link(copy.rule.query) }, copy.each?.value), null),
    isDetail: true,
  }));
  return [{ key, cells: cells(copies, title, origin) }, ...details];
}

function cells(copies: RuleCopy[], title: Child, origin: Child): Child[] {
  const { rule } = copies[0]!;
  const alike = copies.filter((copy) => rank(copy) === rank(copies[0]!)).length;
  const at = Date.parse(rule.lastEvaluation);
  const isEvaluated = rule.health !== "unknown";
  return [
    [
      stateOf(rule),
      alike < copies.length && h("small", { class: "below" }, `${long(alike)} of ${long(copies.length)}`),
    ],
    [
      title,
      rule.lastError &&
        h(
          "div",
          { class: "error", title: rule.lastError },
          h("div", { class: copies.length > 1 && "excerpt" }, rule.lastError),
        ),
      waitOf(rule),
    ],
    origin,
    isEvaluated ? h("span", { title: dateTime(at) }, `${age((Date.now() - at) / 1000)} ago`) : "–",
    isEvaluated ? duration(copies.reduce((sum, copy) => sum + copy.rule.evaluationTime, 0)) : "–",
  ];
}
