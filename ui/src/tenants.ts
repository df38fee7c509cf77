// The Tenants page: the usage of each tenant compared with its effective limits.

import { call, callCluster, every, isInaccessible, type Unreachable } from "./api";
import {
  errorMessage,
  meter,
  refusalCounts,
  stat,
  state,
  table,
  unreachableNodes,
  type Column,
} from "./components";
import { dropdown, filter, h, hasSelection, show, type Child } from "./dom";
import { bytes, duration, long, short } from "./format";
import { deletionButton, deletionNotice, type Deletion } from "./tenant-deletion";
import { choice, pageUrl, parameter, saveState } from "./url-state";

interface Tenant {
  tenant: string;
  usage: {
    activeSeries: number;
    /** Null until the size has been measured. */
    storedBytes: number | null;
    samplesPerSecond: number;
    maxDistributorSamplesPerSecond: number;
    queryCpuCores: number;
    acceptedSamples: number;
    rejectedSamples: Record<string, number>;
    queries: number;
    queryCpuSeconds: number;
    queryReadBytes: number;
    ruleEvaluations: number;
    failedRuleEvaluations: number;
  };
  /** The effective limits, where 0 means unlimited. The tenant list contains only a few of them. */
  limits: { max_series: number; ingestion_rate: number; [name: string]: unknown };
  deletion: Deletion | null;
}

interface Tenants {
  tenants: Tenant[];
  unreachable: Unreachable[];
  gracePeriodSeconds: number;
}

const MAX_ROWS = 200;

const ORDERS = [
  ["", "Most series"],
  ["limit", "Closest to a limit"],
  ["samples", "Most samples"],
  ["bytes", "Most bytes"],
  ["cpu", "Most query CPU"],
  ["name", "By name"],
] as const;

const COLUMNS: Column[] = [
  ["Tenant", "text"],
  ["Counted series", "n", "Series that count toward max_series"],
  ["Series limit", "n", "Share of max_series in use"],
  ["Samples/s", "n"],
  ["Rate limit", "n", "Share of ingestion_rate in use on the busiest distributor"],
  ["Stored", "n"],
  ["Query CPU", "n", "CPU cores in use for queries"],
  ["Refused samples", "text", "Totals since the nodes started"],
];

/** Returns the share of a limit that is in use, or 0 if there is no limit. */
const share = (used: number, limit: number): number => (limit > 0 ? used / limit : 0);

const SORT_KEYS: Record<(typeof ORDERS)[number][0], (tenant: Tenant) => number> = {
  "": ({ usage }) => usage.activeSeries,
  limit: ({ usage, limits }) =>
    Math.max(
      share(usage.activeSeries, limits.max_series),
      share(usage.maxDistributorSamplesPerSecond, limits.ingestion_rate),
    ),
  samples: ({ usage }) => usage.samplesPerSecond,
  bytes: ({ usage }) => usage.storedBytes ?? 0,
  cpu: ({ usage }) => usage.queryCpuCores,
  name: () => 0,
};

function againstLimit(used: number, limit: number): Child {
  if (limit === 0) return h("span", { class: "muted" }, "none");
  return [`${Math.floor((100 * used) / limit)} % of ${short(limit)}`, meter(used / limit, true)];
}

const refusals = ({ usage }: Tenant): Child[] => refusalCounts(Object.entries(usage.rejectedSamples));

function row(item: Tenant): { key: string; cells: Child[] } {
  const { tenant, usage, limits, deletion } = item;
  return {
    key: tenant,
    cells: [
      [
        h("a", { href: pageUrl("tenants", { show: tenant }) }, h("b", null, tenant)),
        share(usage.activeSeries, limits.max_series) >= 1 && [" ", state("at max_series", "bad")],
        deletion && [
          " ",
          state(deletion.state === "scheduled" ? "deletion scheduled" : deletion.state, "warn"),
        ],
      ],
      long(usage.activeSeries),
      againstLimit(usage.activeSeries, limits.max_series),
      short(usage.samplesPerSecond),
      againstLimit(usage.maxDistributorSamplesPerSecond, limits.ingestion_rate),
      usage.storedBytes === null ? "–" : bytes(usage.storedBytes),
      usage.queryCpuCores.toFixed(2),
      refusals(item),
    ],
  };
}

/** Returns one row per limit. Nested settings get dotted names, and each list element gets a line. */
function limitRows(limits: object, prefix = ""): [string, Child][] {
  return Object.entries(limits).flatMap(([name, value]: [string, unknown]): [string, Child][] => {
    const isMap = value instanceof Object && !Array.isArray(value);
    if (isMap && Object.keys(value).length > 0) return limitRows(value, `${prefix}${name}.`);
    const lines = (isMap || value === null ? [] : [value].flat()).map((item) =>
      h("code", { class: "below" }, typeof item === "string" ? item : JSON.stringify(item)),
    );
    return [[prefix + name, lines.length > 0 ? lines : h("span", { class: "muted" }, "none")]];
  });
}

/** Renders a tenant's usage and all of its limits. */
function details(item: Tenant): Child {
  const { usage, limits } = item;
  const pairs = (name: string, rows: [string, Child][]): Child => [
    h("h2", null, name),
    h(
      "table",
      { class: "pairs", "aria-label": name },
      h(
        "tbody",
        null,
        rows.map(([key, value]) =>
          h("tr", { "data-key": key }, h("th", { scope: "row" }, key), h("td", null, value)),
        ),
      ),
    ),
  ];
  const refused = refusals(item);
  return h(
    "div",
    { class: "columns" },
    h(
      "section",
      null,
      pairs("Current usage", [
        ["Counted series", long(usage.activeSeries)],
        ["Series limit", againstLimit(usage.activeSeries, limits.max_series)],
        ["Samples per second", short(usage.samplesPerSecond)],
        [
          "Rate limit of the busiest distributor",
          againstLimit(usage.maxDistributorSamplesPerSecond, limits.ingestion_rate),
        ],
        ["Stored", usage.storedBytes === null ? "–" : bytes(usage.storedBytes)],
        ["CPU cores for queries", usage.queryCpuCores.toFixed(2)],
      ]),
      pairs("Totals since the nodes started", [
        ["Accepted samples", long(usage.acceptedSamples)],
        ["Refused samples", refused.length > 0 ? refused : "0"],
        ["Queries", long(usage.queries)],
        ["CPU time of queries", duration(usage.queryCpuSeconds)],
        ["Bytes read by queries", bytes(usage.queryReadBytes)],
        ["Rule evaluations", long(usage.ruleEvaluations)],
        ["Failed rule evaluations", long(usage.failedRuleEvaluations)],
      ]),
    ),
    h("section", null, pairs("Effective limits", limitRows(limits))),
  );
}

export function tenants(container: HTMLElement, signal: AbortSignal): void {
  let data: Tenants | null = null;
  let order = choice("order", ORDERS);
  let search = parameter("search");
  /** Name of the tenant whose details are shown, or empty for the list. */
  const shown = parameter("show");
  /** Whether the page shows only the user's own tenant, because the list is not accessible. */
  let isOwn = false;

  const title = h("div", { class: "title" }, h("h1", null, "Tenants"));
  const notes = h("div", null);
  const content = h("div", null, h("p", { class: "muted" }, "Loading…"));
  const changed = (): void => (saveState({ order, search }), draw());
  const tools = h(
    "div",
    { class: "toolbar times" },
    filter("Filter by name", (text) => ((search = text), changed()), search),
    dropdown("Order", ORDERS, order, (next) => ((order = next), changed())),
  );
  show(container, title, shown === "" && tools, notes, content);

  function drawList({ tenants: all }: Tenants): void {
    const sum = (key: keyof typeof SORT_KEYS): number =>
      all.reduce((sum, item) => sum + SORT_KEYS[key](item), 0);
    const stats = [
      stat(all.length === 1 ? "tenant" : "tenants", long(all.length)),
      stat("counted series", short(sum(""))),
      stat("samples/s", short(sum("samples"))),
      all.some(({ usage }) => usage.storedBytes !== null) && stat("stored", bytes(sum("bytes"))),
    ];
    show(title, h("h1", null, "Tenants"), h("div", { class: "stats" }, stats));
    const visible = all
      .filter(({ tenant }) => tenant.toLowerCase().includes(search.toLowerCase()))
      .sort((a, b) => SORT_KEYS[order](b) - SORT_KEYS[order](a));
    show(
      content,
      visible.length > 0 &&
        h("div", { class: "scroll" }, table(COLUMNS, visible.slice(0, MAX_ROWS).map(row))),
      h(
        "p",
        { class: "muted" },
        visible.length === 0 && (all.length === 0 ? "No tenants yet." : "No matches."),
        visible.length > MAX_ROWS &&
          `${long(visible.length - MAX_ROWS)} more. Use the filter to narrow the list.`,
      ),
    );
  }

  function drawTenant({ tenants: [item], gracePeriodSeconds }: Tenants): void {
    const { tenant, deletion } = item!;
    tools.remove();
    show(
      title,
      h("h1", null, isOwn ? "Tenant " : [h("a", { href: pageUrl("tenants") }, "Tenants"), " / "], tenant),
    );
    const links = ["Series", "Blocks", "Activity"].map((page) =>
      h("a", { href: pageUrl(page.toLowerCase(), { tenant }) }, page),
    );
    const button = !isOwn && deletionButton(tenant, deletion, gracePeriodSeconds, () => void refresh());
    show(
      content,
      deletion && deletionNotice(deletion),
      h("div", { class: "toolbar" }, deletion === null && h("span", { class: "links" }, links), button),
      details(item!),
    );
  }

  function draw(): void {
    if (data !== null) (shown !== "" || isOwn ? drawTenant : drawList)(data);
  }

  async function fetchTenants(): Promise<Tenants> {
    const route = shown === "" ? "admin/tenants" : `admin/tenants/${encodeURIComponent(shown)}`;
    try {
      return (await (isOwn ? call : callCluster)<Tenants>(isOwn ? "status/tenant" : route, {}, signal)).data;
    } catch (error) {
      if (!isInaccessible(error) || isOwn || shown !== "") throw error;
      [isOwn, data] = [true, null];
      return fetchTenants();
    }
  }

  async function refresh(): Promise<void> {
    try {
      data = await fetchTenants();
      show(notes, unreachableNodes(data.unreachable));
      if (!hasSelection(content)) draw();
    } catch (error) {
      if (signal.aborted) return;
      show(notes, errorMessage(error));
      if (data === null) show(content);
    }
  }

  every(10, signal, refresh);
}
