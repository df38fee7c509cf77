// The Activity page: the query load by tenant, dashboard and query, and the running and slowest queries of
// all nodes.

import { ApiError, call, every, type Unreachable } from "./api";
import { dialog, errorMessage, meter, stat, state, table, unreachableNodes, type Column } from "./components";
import { segmentedControl, dropdown, filter, h, hasSelection, show, type Child } from "./dom";
import { bytes, duration, formatDuration, long, short, time } from "./format";
import { additiveSnippet, escapeRegex } from "./limits-snippet";
import { tenant } from "./settings";
import { choice, pageUrl, parameter, saveState } from "./url-state";

interface Cost {
  seconds: number;
  queueSeconds: number;
  cpuSeconds: number;
  bytesRead: number;
  seriesRead: number;
}

/** The fields that identify a request's text and origin. Unknown values are empty. */
interface Origin {
  tenant: string;
  query: string;
  dashboard: string;
  panel: string;
  user: string;
}

interface Query extends Origin {
  id: string;
  node: number;
  call: string;
  startMs: number;
  endMs: number;
  stepMs: number;
  startedAtMs: number;
  address: string;
  agent: string;
  traceId: string;
  isRule: boolean;
  isBuiltin: boolean;
  /** Empty while the query is running. */
  outcome: string;
  cost: Cost;
}

/** The total cost of the requests of a tenant, a dashboard or a query. */
interface Load extends Origin {
  count: number;
  failed: number;
  blocked: number;
  /** Numbers of requests from rules and from built-in features, including blocked requests. */
  fromRules: number;
  fromBuiltins: number;
  cost: Cost;
}

interface Activity {
  running: Query[];
  slowest: Query[];
  tenants: Load[];
  dashboards: Load[];
  queries: Load[];
  unreachable: Unreachable[];
}

const VIEWS = [
  ["", "Load"],
  ["running", "Running"],
  ["slowest", "Slowest"],
] as const;

const PERIODS = [
  ["", "Last 5 minutes"],
  ["1", "Last minute"],
  ["15", "Last 15 minutes"],
] as const;

/** Maximum number of tenants, dashboards and rules displayed. The filter applies to all fetched rows. */
const MAX_SUMMARY_ROWS = 10;

const LOAD_COLUMNS: Column[] = [
  ["CPU time", "n", "CPU time, and its share of the listed tenants' total"],
  ["Requests", "n"],
  ["Failed", "n"],
  ["Blocked", "n"],
  ["Duration", "n", "Total duration of the requests"],
  ["Read", "n"],
  ["Series", "n"],
  [""],
];

const QUERY_COLUMNS: Column[] = [
  ["Query", "wide"],
  ["Client", "text"],
  ["Range", "n"],
  ["Started", "n"],
  ["Duration", "n"],
  ["CPU time", "n"],
  ["Read", "n"],
  ["Series", "n"],
  [""],
];

/** Renders the non-empty facts as tags. */
const facts = (values: Record<string, string>, badges?: Child): Child =>
  h(
    "div",
    { class: "labels" },
    badges,
    Object.entries(values).map(
      ([name, value]) =>
        value !== "" && [h("span", { class: "label" }, h("i", null, `${name} `), value), " "],
    ),
  );

/** Marks the requests that Varve has sent itself. */
const sources = (isRule: boolean, isBuiltin: boolean): Child => [
  isRule && [state("rule", "idle"), " "],
  isBuiltin && [state("built-in", "idle"), " "],
];

const hasClients = (load: Load): boolean => load.count + load.blocked > load.fromRules + load.fromBuiltins;

/** Describes the effect of blocking a query on rules. The page lists only the heaviest rules. */
function ruleWarning(isRule: boolean): Child {
  const subject = isRule
    ? "A rule runs this query. This entry disables the rule"
    : "This entry also disables any rule with the same query";
  return h(
    "p",
    { class: isRule ? "warning" : "muted" },
    `${subject}: it records no samples, and its alerts are not updated. To exempt rules, add the key dashboard to the entry.`,
  );
}

/** Returns a button that shows the limit that blocks a query or a dashboard. */
function blockButton(tenantId: string, field: "pattern" | "dashboard", value: string, note?: Child): Child {
  // The server truncates a long query and appends an ellipsis, so only the query's start can be matched.
  const entry =
    field === "pattern" && value.endsWith("…")
      ? [`  - pattern: ${JSON.stringify(`${escapeRegex(value.slice(0, -1))}.*`)}`, "    regex: true"]
      : [`  - ${field}: ${JSON.stringify(value)}`];
  const title = field === "pattern" ? "Block this query" : "Block this dashboard";
  const open = (): unknown => dialog(title, note, additiveSnippet(tenantId, ["blocked_queries:", ...entry]));
  return (
    value !== "" && h("span", { class: "actions" }, h("button", { type: "button", onclick: open }, "Block…"))
  );
}

export function activity(container: HTMLElement, signal: AbortSignal): void {
  let data: Activity | null = null;
  let view = choice("view", VIEWS);
  let minutes = choice("minutes", PERIODS);
  let search = parameter("search");

  const stats = h("div", { class: "stats" });
  const notes = h("div", null);
  const cancelError = h("div", null);
  const content = h("div", { class: "activity" }, h("p", { class: "muted" }, "Loading…"));
  const changed = (): void => (saveState({ view, minutes, search }), draw());
  show(
    container,
    h("div", { class: "title" }, h("h1", null, "Activity"), stats),
    h(
      "div",
      { class: "toolbar times" },
      segmentedControl("View", VIEWS, view, (next) => ((view = next), changed())),
      dropdown("Period", PERIODS, minutes, (next) => ((minutes = next), changed(), void refresh())),
      filter("Filter by tenant, dashboard or text", (text) => ((search = text), changed()), search),
      tenant.value !== "" &&
        h(
          "span",
          { class: "muted" },
          `Showing tenant ${tenant.value}. Clear the Tenant field to show all tenants.`,
        ),
    ),
    notes,
    cancelError,
    content,
  );

  const matches = ({ tenant, dashboard, user, query }: Origin): boolean =>
    [tenant, dashboard, user, query].join(" ").toLowerCase().includes(search.toLowerCase());

  const list = (
    name: string,
    columns: Column[],
    rows: { key: string; cells: Child[] }[],
    empty: string,
  ): Child =>
    h(
      "section",
      { "aria-label": name },
      h("h2", null, name),
      rows.length > 0
        ? h("div", { class: "scroll" }, table(columns, rows))
        : h("p", { class: "muted" }, search === "" ? empty : "No matches."),
    );

  function drawLoad({ tenants, dashboards, queries }: Activity): Child {
    const totalCpu = tenants.reduce((sum, { cost }) => sum + cost.cpuSeconds, 0);
    const section = (
      name: string,
      subject: string,
      loads: Load[],
      cells: (load: Load) => [Child, Child],
    ): Child => {
      const rows = loads.map((load) => {
        const [title, action] = cells(load);
        const { cost } = load;
        return {
          key: JSON.stringify([subject, load.tenant, load.dashboard, load.panel, load.query]),
          cells: [
            title,
            [duration(cost.cpuSeconds), meter(cost.cpuSeconds / totalCpu)],
            long(load.count),
            load.failed > 0 && h("span", { class: "warn-text" }, long(load.failed)),
            load.blocked > 0 && long(load.blocked),
            duration(cost.seconds),
            bytes(cost.bytesRead),
            short(cost.seriesRead),
            action,
          ],
        };
      });
      return list(name, [[subject, "wide"], ...LOAD_COLUMNS], rows, "No requests in this period.");
    };
    const top = (loads: Load[]): Load[] => loads.filter(matches).slice(0, MAX_SUMMARY_ROWS);
    const queryCells = (load: Load): [Child, Child] => {
      const { tenant, dashboard, panel, user, query, fromRules, fromBuiltins } = load;
      const isRule = queries.some(
        (other) => other.fromRules > 0 && other.query === query && tenant.split("|").includes(other.tenant),
      );
      return [
        [
          query === "" ? h("span", { class: "muted" }, "No selector") : h("code", null, query),
          facts({ tenant, dashboard, panel, user }, sources(fromRules > 0, fromBuiltins > 0)),
        ],
        // Blocks do not apply to built-in features.
        (hasClients(load) || isRule) && blockButton(tenant, "pattern", query, ruleWarning(isRule)),
      ];
    };
    const internal = queries.filter((load) => !hasClients(load));
    return [
      section("Heaviest tenants", "Tenant", top(tenants), (load) => [h("b", null, load.tenant), null]),
      section("Heaviest dashboards", "Dashboard", top(dashboards), ({ tenant, dashboard }) => [
        [
          dashboard === ""
            ? h("span", { class: "muted" }, "Rules and other clients")
            : h("b", null, dashboard),
          facts({ tenant }),
        ],
        blockButton(tenant, "dashboard", dashboard),
      ]),
      section("Heaviest queries", "Query", queries.filter(hasClients).filter(matches), queryCells),
      internal.length > 0 &&
        section("Heaviest rules and built-in queries", "Query", top(internal), queryCells),
    ];
  }

  function cancelButton({ id }: Query): Child {
    const button = h("button", { type: "button", onclick: () => void cancel() }, "Cancel");
    async function cancel(): Promise<void> {
      button.disabled = true;
      show(cancelError);
      try {
        await call(`admin/queries/cancel?id=${encodeURIComponent(id)}`, {}, signal, "POST");
      } catch (error) {
        const hasFinished = error instanceof ApiError && error.status === 404;
        if (!hasFinished && !signal.aborted) show(cancelError, errorMessage(error));
      }
      await refresh();
    }
    return h("span", { class: "actions" }, button);
  }

  function queryRow(entry: Query): { key: string; cells: Child[] } {
    const { tenant, dashboard, panel, user, query, cost, outcome, startMs, endMs, stepMs } = entry;
    const text = h("code", null, query || entry.call);
    // The Explain view estimates the costs without running the query again.
    const explain = pageUrl("query", {
      "g0.expr": query,
      "g0.tab": "explain",
      "g0.range_input": formatDuration((endMs - startMs) / 1000),
      "g0.end_input": new Date(Math.min(Math.max(endMs, 0), Date.now())).toISOString().slice(0, 19),
      "g0.step_input": String(stepMs / 1000),
      tenant,
    });
    return {
      key: entry.id,
      cells: [
        [
          entry.call === "query_range" && !query.endsWith("…")
            ? h("a", { href: explain, title: "Explain this query" }, text)
            : text,
          facts(
            {
              tenant,
              dashboard,
              panel,
              user,
              call: entry.call,
              node: String(entry.node),
              trace: entry.traceId,
            },
            sources(entry.isRule, entry.isBuiltin),
          ),
        ],
        [entry.address, h("small", { class: "clipped", title: entry.agent }, entry.agent)],
        endMs > startMs ? formatDuration((endMs - startMs) / 1000) : "–",
        time(entry.startedAtMs),
        [
          duration(cost.seconds),
          cost.queueSeconds >= 0.1 &&
            h("small", { class: "clipped" }, `${duration(cost.queueSeconds)} queued`),
        ],
        duration(cost.cpuSeconds),
        bytes(cost.bytesRead),
        short(cost.seriesRead),
        outcome === "" ? cancelButton(entry) : state(outcome, outcome === "ok" ? "good" : "warn"),
      ],
    };
  }

  function draw(): void {
    if (data === null) return;
    const { running, slowest, tenants } = data;
    const sum = (field: (load: Load) => number): number =>
      tenants.reduce((sum, load) => sum + field(load), 0);
    const [failed, blocked] = [sum((load) => load.failed), sum((load) => load.blocked)];
    show(
      stats,
      stat("running", long(running.length)),
      stat("requests", long(sum((load) => load.count))),
      stat("CPU time", duration(sum((load) => load.cost.cpuSeconds))),
      failed > 0 && stat("failed", long(failed), "warn"),
      blocked > 0 && stat("blocked", long(blocked)),
    );
    const rows = (queries: Query[]): { key: string; cells: Child[] }[] =>
      queries.filter(matches).map(queryRow);
    show(
      content,
      view === "" && drawLoad(data),
      view === "running" && list("Running queries", QUERY_COLUMNS, rows(running), "No running queries."),
      view === "slowest" &&
        list("Slowest queries of the last hour", QUERY_COLUMNS, rows(slowest), "No slow queries."),
    );
  }

  async function refresh(): Promise<void> {
    try {
      data = (await call<Activity>("admin/queries", { minutes: minutes || "5" }, signal)).data;
      show(notes, unreachableNodes(data.unreachable));
      // Rows must not move under the pointer, or a click could cancel a different query.
      const isAiming = matchMedia("(hover)").matches && content.querySelector("button:enabled:hover");
      if (!hasSelection(content) && !isAiming) draw();
    } catch (error) {
      if (signal.aborted) return;
      show(notes, errorMessage(error));
      if (data === null) show(content);
    }
  }

  every(3, signal, refresh);
}
