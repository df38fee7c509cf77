// The Alerts page. It shows the alerts of Varve's rules, the alerts that Prometheus servers wrote as
// `ALERTS` series, and the rules with their evaluation status.

import { alertTable, isRoutine, type Alert } from "./alert-table";
import { call, every, query } from "./api";
import { segmentedControl, filter, h, hasSelection, show, type Child } from "./dom";
import { long } from "./format";
import { errorMessage, Expansion, stat } from "./components";
import { clusterOf, ruleCopies, ruleTable, type Group, type RuleCopy, type StateFilter } from "./rules";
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

interface ApiAlert {
  labels: Record<string, string>;
  annotations: Record<string, string>;
  state: "firing" | "pending";
  activeAt: string;
}

const key = (labelSet: Record<string, string>): string => JSON.stringify(Object.entries(labelSet).sort());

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
  let copies: RuleCopy[] = [];
  let hasLoadedRules = false;
  let rulesError: unknown = null;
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
  const expansion = new Expansion(draw);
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
    const names = [
      ...new Set([
        cluster,
        ...all.map((alert) => alert.labels.cluster ?? ""),
        ...copies.map((copy) => clusterOf(copy) ?? ""),
      ]),
    ]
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
    const countRules = (some: RuleCopy[]): number => new Set(some.map(({ key }) => key)).size;
    const [rules, failing] = [
      countRules(copies),
      countRules(copies.filter(({ rule }) => rule.health === "err")),
    ];
    const actionable = all.filter((alert) => !isRoutine(alert));
    const firing = actionable.filter((alert) => alert.state === "firing").length;
    show(
      stats,
      stat("firing", long(firing), firing > 0 ? "bad" : ""),
      stat("pending", long(actionable.length - firing)),
      all.length > actionable.length && stat("with severity none", long(all.length - actionable.length)),
      hasLoadedRules && stat(rules === 1 ? "rule" : "rules", long(rules)),
      copies.length > rules && stat("including copies", long(copies.length)),
      failing > 0 && stat("failing", long(failing), "bad"),
    );
    const error = lastError ?? rulesError;
    show(notes, error !== null && errorMessage(error));
    show(list, view === "alerts" ? drawAlerts(all) : drawRules());
  }

  function drawRules(): Child {
    if (hasLoadedRules) return ruleTable(copies, { state: stateFilter, cluster, matches }, expansion);
    return rulesError === null && h("p", { class: "muted" }, "Loading rules…");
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
    return alertTable(visible, copies, expansion);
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
    try {
      const response = await call<{ groups: Group[] }>("rules", { exclude_alerts: "true" }, signal);
      copies = ruleCopies(response.data.groups);
      hasLoadedRules = true;
      rulesError = null;
    } catch (error) {
      rulesError = error;
    }
    if (!signal.aborted) draw();
  }

  every(10, signal, refresh);
  every(30, signal, refreshRules);
}
