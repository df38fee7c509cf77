// The Alerts page. It shows the alerts of Varve's rules, the alerts that Prometheus servers wrote as
// `ALERTS` series, and the rules with their evaluation status.

import { call, every, query } from "./api";
import { segmentedControl, filter, h, labels, hasSelection, show, type Child } from "./dom";
import { age, dateTime, long } from "./format";
import { errorMessage, stat, state } from "./components";
import { link, ruleTable, type Group, type StateFilter } from "./rules";
import { choice, parameter, saveState } from "./url-state";

const VIEWS = [
  ["alerts", "Alerts"],
  ["rules", "Rules"],
] as const;

const STATES = [
  ["all", "All"],
  ["firing", "Firing"],
  ["pending", "Pending"],
] as const;

interface Alert {
  labels: Record<string, string>;
  annotations: Record<string, string>;
  state: "firing" | "pending";
  /** Time at which the alert became active, in milliseconds since the epoch. 0 if unknown. */
  since: number;
  /** Whether the alert comes from a rule that Varve evaluates. */
  local: boolean;
}

interface ApiAlert {
  labels: Record<string, string>;
  annotations: Record<string, string>;
  state: "firing" | "pending";
  activeAt: string;
}

const key = (labelSet: Record<string, string>): string => JSON.stringify(Object.entries(labelSet).sort());

const summaryOf = ({ annotations }: Alert): string | undefined =>
  annotations.summary ?? annotations.description ?? annotations.message;

const summary = (text: string | undefined): Child => text && h("div", { class: "summary" }, text);

/** Returns the alerts in the `ALERTS` series that do not come from Varve's rules. */
async function fetchRemoteAlerts(local: Alert[], signal: AbortSignal): Promise<Alert[]> {
  const [response, starts] = await Promise.all([query("ALERTS", signal), query("ALERTS_FOR_STATE", signal)]);
  const since = new Map(
    starts.map(({ metric, value }) => [key({ ...metric, __name__: "" }), Number(value?.[1]) * 1000]),
  );
  const localKeys = new Set(local.map((alert) => key({ ...alert.labels, __name__: "" })));
  return response.flatMap(({ metric }) => {
    const { alertstate, ...rest } = metric;
    const name = key({ ...rest, __name__: "" });
    if (localKeys.has(name)) return [];
    delete rest.__name__;
    return {
      labels: rest,
      annotations: {},
      state: alertstate === "firing" ? "firing" : "pending",
      since: since.get(name) ?? 0,
      local: false,
    };
  });
}

export function alerts(container: HTMLElement, signal: AbortSignal): void {
  let groups: Group[] = [];
  let all: Alert[] | null = null;
  let lastError: unknown = null;
  let view = choice("view", VIEWS);
  let stateFilter: StateFilter = choice("state", STATES);
  let cluster = parameter("cluster");
  let search = parameter("search");
  const changed = (): void => (saveState({ view, state: stateFilter, cluster, search }), draw());

  const stats = h("div", { class: "stats" });
  const notes = h("div", null);
  const list = h("div", { class: "scroll" });
  const clusters = h("select", {
    "aria-label": "Cluster",
    onchange: () => ((cluster = clusters.value), changed()),
  });
  show(
    container,
    h("div", { class: "title" }, h("h1", null, "Alerts"), stats),
    notes,
    h(
      "div",
      { class: "toolbar" },
      segmentedControl("View", VIEWS, view, (selected) => ((view = selected), changed())),
      segmentedControl("State", STATES, stateFilter, (selected) => ((stateFilter = selected), changed())),
      clusters,
      filter("Filter by name, label or text", (text) => ((search = text), changed()), search),
    ),
    list,
  );

  const matches = (...texts: string[]): boolean => {
    const text = texts.join(" ").toLowerCase();
    return search
      .toLowerCase()
      .split(/\s+/)
      .every((word) => text.includes(word));
  };

  function draw(): void {
    if (all === null || hasSelection(list)) return;
    const names = [...new Set([cluster, ...all.map((alert) => alert.labels.cluster ?? "")])]
      .filter((name) => name !== "")
      .sort();
    if (clusters.childElementCount !== names.length + 1) {
      show(
        clusters,
        h("option", { value: "" }, "All clusters"),
        names.map((name) => h("option", { value: name }, name)),
      );
      clusters.value = cluster;
    }
    const rules = groups.flatMap((group) => group.rules);
    const failing = rules.filter((rule) => rule.health === "err").length;
    const firing = all.filter((alert) => alert.state === "firing").length;
    show(
      stats,
      stat("firing", long(firing), firing > 0 ? "bad" : ""),
      stat("pending", long(all.length - firing)),
      stat(rules.length === 1 ? "rule" : "rules", long(rules.length)),
      failing > 0 && stat("failing", long(failing), "bad"),
    );
    show(notes, lastError !== null && errorMessage(lastError));
    show(
      list,
      view === "alerts" ? drawAlerts(all) : ruleTable(groups, { state: stateFilter, cluster, matches }),
    );
  }

  function drawAlerts(all: Alert[]): Child {
    const visible = all.filter(
      (alert) =>
        (stateFilter === "all" || alert.state === stateFilter) &&
        (cluster === "" || alert.labels.cluster === cluster) &&
        matches(...Object.entries(alert.labels).flat(), ...Object.values(alert.annotations)),
    );
    if (visible.length === 0)
      return h("p", { class: "muted" }, all.length === 0 ? "No firing alerts." : "No matches.");
    // Group alerts by name and label names. Within a group, most label values are equal.
    const kind = (alert: Alert): string =>
      JSON.stringify([alert.labels.alertname ?? "", Object.keys(alert.labels).sort()]);
    const byKind = Map.groupBy(visible, kind);
    const urgency = (alerts: Alert[]): number => {
      const severities = ["critical", "warning", "info", "none"];
      const rank = (alert: Alert): number =>
        (alert.state === "firing" ? 0 : 10) + ((severities.indexOf(alert.labels.severity ?? "") + 5) % 5);
      return Math.min(...alerts.map(rank));
    };
    const sorted = [...byKind].sort(
      ([a, some], [b, others]) => urgency(some) - urgency(others) || a.localeCompare(b),
    );
    return h(
      "table",
      { class: "alerts" },
      sorted.map(([, alerts]) => group(alerts)),
    );
  }

  /** Renders a group of alerts. Labels and summaries that are common to the group are shown once. */
  function group(alerts: Alert[]): HTMLElement {
    const first = alerts[0]!.labels;
    const name = first.alertname ?? "";
    const common = Object.fromEntries(
      Object.entries(first).filter(
        ([label, value]) => alerts.length > 1 && alerts.every((alert) => alert.labels[label] === value),
      ),
    );
    const hidden = ["alertname", "cluster", ...Object.keys(common)];
    const rule = groups
      .flatMap((group) => group.rules)
      .find((rule) => rule.name === name && rule.type === "alerting");
    const clusterOf = (alert: Alert): string => alert.labels.cluster ?? "";
    alerts.sort(
      (a, b) =>
        a.state.localeCompare(b.state) || clusterOf(a).localeCompare(clusterOf(b)) || a.since - b.since,
    );
    const summaries = new Set(alerts.map(summaryOf));
    const commonSummary = alerts.length > 1 && summaries.size === 1 ? [...summaries][0] : undefined;
    const title = h(
      "th",
      { rowspan: alerts.length, scope: "rowgroup" },
      h("a", { href: link(rule?.query ?? `ALERTS{alertname=${JSON.stringify(name)}}`) }, name),
      alerts.length > 1 && h("small", null, ` ${alerts.length}`),
      summary(commonSummary),
      alerts.length > 1 && h("div", null, labels(common, "alertname", "cluster")),
    );
    return h(
      "tbody",
      null,
      alerts.map((alert, i) =>
        h(
          "tr",
          null,
          i === 0 && title,
          h("td", null, state(alert.state, alert.state === "firing" ? "bad" : "warn")),
          h("td", null, h("b", null, clusterOf(alert))),
          h(
            "td",
            { class: "n", title: alert.since > 0 ? `since ${dateTime(alert.since)}` : "" },
            alert.since > 0 && age((Date.now() - alert.since) / 1000),
          ),
          h(
            "td",
            { class: "wide" },
            labels(alert.labels, ...hidden),
            commonSummary === undefined && summary(summaryOf(alert)),
          ),
        ),
      ),
    );
  }

  const recordError = (error: unknown): void => void (signal.aborted || (lastError = error));

  async function refresh(): Promise<void> {
    lastError = null;
    // If one of the two sources fails, still show the other.
    const response = await call<{ alerts: ApiAlert[] }>("alerts", {}, signal).catch(recordError);
    const local = (response?.data.alerts ?? []).map((alert): Alert => ({
      ...alert,
      since: Date.parse(alert.activeAt),
      local: true,
    }));
    const others = await fetchRemoteAlerts(local, signal).catch(recordError);
    if (signal.aborted) return;
    all = [...local, ...(others ?? (all ?? []).filter((alert) => !alert.local))];
    draw();
  }

  async function refreshRules(): Promise<void> {
    const response = await call<{ groups: Group[] }>("rules", { exclude_alerts: "true" }, signal).catch(
      recordError,
    );
    groups = response?.data.groups ?? groups;
    draw();
  }

  every(10, signal, refresh);
  every(30, signal, refreshRules);
}
