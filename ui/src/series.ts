// The Series page: storage usage and growth by metric, cluster or label, the time of each metric's last
// query, the unused metrics, and relabeling rules to drop metrics.

import { call, every } from "./api";
import { segmentedControl, dropdown, filter, h, hasSelection, show, type Child } from "./dom";
import { age, bytes, dateTime, long, short, formatDuration, plural } from "./format";
import { errorMessage, meter, stat, table, type Column } from "./components";
import { fetchLimits } from "./limits-snippet";
import { quote } from "./promql-string";
import { relabeling } from "./relabeling";
import { seriesLimit } from "./series-limit";
import { TimeRangePicker } from "./time-range";
import { choice, parameter, saveState } from "./url-state";

interface Sums {
  series: number;
  seriesBefore: number;
  samples: number;
  bytes: number;
}

interface Value extends Sums {
  value: string;
  /** Last time a query selected this metric. It can be up to an hour too early. */
  lastQueriedMs?: number;
}

interface Usage {
  total: Sums;
  count: number;
  values: Value[];
  queriesTrackedSinceMs: number | null;
  /** The reasons why the listed metrics may be in use. Only a list of unused metrics has this field. */
  caveats?: string[];
  /** The selectors without an exact metric name that keep metrics off a list of unused metrics. */
  broadSelectors?: { selector: string; metrics: number }[];
}

const VIEWS = [
  ["metric", "Metrics"],
  ["cluster", "Clusters"],
  ["label", "Label"],
] as const;

type Order = "series" | "bytes" | "growth" | "queried";
const ORDERS = [
  ["series", "Most series"],
  ["bytes", "Most bytes"],
  ["growth", "Growth"],
  ["queried", "Least recently queried"],
] as const;

/** Maximum number of rows displayed. Sorting and filtering apply to all fetched rows. */
const MAX_ROWS = 100;
const FETCH_LIMIT = "2000";

/** Offsets of the comparison range. Empty means the immediately preceding range. */
const OFFSETS = [
  ["", "Compare with previous period"],
  ["1d", "Compare with one day earlier"],
  ["1w", "Compare with one week earlier"],
] as const;

/** Periods in which the listed metrics have not been read. Empty lists all metrics. */
const UNUSED_PERIODS = [
  ["", "Used and unused"],
  ["1d", "Unused for 1 day"],
  ["7d", "Unused for 7 days"],
  ["30d", "Unused for 30 days"],
  ["90d", "Unused for 90 days"],
] as const;

const growth = (item: Sums): number => item.series - item.seriesBefore;

/** Formats the growth as a count and a percentage, such as `+1,234 (5 %)`. */
function formatGrowth(item: Sums): string {
  const delta = growth(item);
  if (item.seriesBefore === 0) return delta === 0 ? "" : "new";
  const percent = (100 * delta) / item.seriesBefore;
  return delta === 0 ? "0" : `${delta > 0 ? "+" : "−"}${long(Math.abs(delta))} (${Math.round(percent)} %)`;
}

export function series(container: HTMLElement, signal: AbortSignal): void {
  let usage: Usage | null = null;
  let by = choice("by", VIEWS);
  let order = choice("order", ORDERS);
  let search = parameter("search");
  let cluster = parameter("cluster");
  let label = parameter("label") || "job";
  let earlier = choice("offset", OFFSETS);
  let unused = choice("unused", UNUSED_PERIODS);
  /** Aborts the current request when a newer one starts. */
  let request = new AbortController();
  let limitsRequest = new AbortController();
  const times = TimeRangePicker.from(new URLSearchParams(location.search), "");
  const selected = new Set<string>();
  /** The values in the displayed rows. */
  let listed: string[] = [];

  const stats = h("div", { class: "stats" });
  const notes = h("div", null);
  const list = h("div", { class: "scroll" });
  const drop = h("aside", null);
  const clusterSelect = h("select", {
    "aria-label": "Cluster",
    onchange: () => ((cluster = clusterSelect.value), void refresh()),
  });
  const labelInput = h("input", {
    "aria-label": "Label",
    placeholder: "Label",
    size: 12,
    value: label,
    spellcheck: "false",
    hidden: by !== "label",
    onchange: () => ((label = labelInput.value.trim() || "job"), void refresh()),
  });
  const orders = dropdown("Order", ORDERS, order, (next) => ((order = next), save(), draw()));
  const before = dropdown("Growth", OFFSETS, earlier, (next) => ((earlier = next), void refresh()));
  const use = dropdown("Usage", UNUSED_PERIODS, unused, (next) => {
    unused = next;
    // The previous list and its rule must not appear under the new filter.
    usage = null;
    selected.clear();
    limitsRequest.abort();
    for (const element of [stats, notes, list, drop]) show(element);
    void refresh();
  });
  use.hidden = by !== "metric";
  show(
    container,
    h("div", { class: "title" }, h("h1", null, "Series"), stats),
    times.controls(() => void refresh(), false),
    h(
      "div",
      { class: "toolbar" },
      segmentedControl("By", VIEWS, by, (next) => {
        by = next;
        labelInput.hidden = by !== "label";
        use.hidden = by !== "metric";
        void refresh();
      }),
      labelInput,
      clusterSelect,
      use,
      before,
      orders,
      filter("Filter by name", (text) => ((search = text), save(), draw()), search),
    ),
    notes,
    h("div", { class: "split" }, list, drop),
  );

  function save(): void {
    const state = { by, order, search, cluster, label: by === "label" ? label : "", offset: earlier, unused };
    const params = new URLSearchParams(Object.entries(state).filter(([, value]) => value !== ""));
    times.write(params, "");
    saveState(params);
  }

  function draw(): void {
    if (usage === null || hasSelection(container)) return;
    const { total, values, count, queriesTrackedSinceMs, caveats } = usage;
    show(
      stats,
      caveats && stat("unused metrics", long(count)),
      stat("series", long(total.series)),
      stat("samples", short(total.samples)),
      stat("stored", bytes(total.bytes)),
      total.seriesBefore > 0 && stat("growth", formatGrowth(total)),
    );
    const lastQueried = (item: Value): number => item.lastQueriedMs ?? 0;
    const comparators: Record<Order, (a: Value, b: Value) => number> = {
      series: (a, b) => b.series - a.series,
      bytes: (a, b) => b.bytes - a.bytes,
      growth: (a, b) => growth(b) - growth(a),
      queried: (a, b) => lastQueried(a) - lastQueried(b) || b.series - a.series,
    };
    const visible = values
      .filter(({ value }) => value.toLowerCase().includes(search.toLowerCase()))
      .sort(comparators[by === "metric" || order !== "queried" ? order : "series"]);
    const columns: Column[] = [
      [{ metric: "Metric", cluster: "Cluster", label }[by], "wide"],
      ["Series", "n"],
      [
        "Growth",
        "n",
        `Change in series count compared with ${earlier || formatDuration(times.length())} earlier`,
      ],
      ["Bytes", "n", "Estimated storage size in this time range"],
    ];
    const tracking =
      queriesTrackedSinceMs === null
        ? "Query times are not available."
        : `“Last queried” covers the queries and rules of all nodes since ${dateTime(queriesTrackedSinceMs)}.`;
    if (hasQueryTimes()) columns.push(["Last queried", "n", tracking]);
    show(
      list,
      table(
        columns,
        visible.slice(0, MAX_ROWS).map((value) => row(value, total)),
      ),
      h(
        "p",
        { class: "muted" },
        visible.length > MAX_ROWS && `${long(visible.length - MAX_ROWS)} more. `,
        count > values.length && `Showing the top ${long(values.length)} of ${long(count)} by series count. `,
        visible.length === 0 &&
          (count > 0 ? "No matches. " : `No ${caveats ? "unused metrics" : "data"} in this time range. `),
        caveats?.length === 0 &&
          count > 0 &&
          "The rule drops the selected metrics, or else all listed metrics.",
        hasQueryTimes() &&
          count > 0 &&
          `Select metrics to generate a rule that drops them or limits their series. ${tracking}`,
      ),
    );
    listed = visible.slice(0, MAX_ROWS).map(({ value }) => value);
    void drawDrop();
  }

  function hasQueryTimes(): boolean {
    return by === "metric" && !usage?.caveats;
  }

  /** Returns the metrics to drop. Unused metrics are suggested only if Varve has observed all reads. */
  function metricsToDrop(): string[] {
    if (!usage?.caveats) return [...selected];
    if (usage.caveats.length > 0) return [];
    const chosen = usage.values.map(({ value }) => value).filter((name) => selected.has(name));
    return chosen.length > 0 ? chosen : listed;
  }

  async function drawDrop(): Promise<void> {
    limitsRequest.abort();
    const metrics = metricsToDrop();
    if (by !== "metric" || metrics.length === 0) return show(drop);
    limitsRequest = new AbortController();
    const requestSignal = AbortSignal.any([signal, limitsRequest.signal]);
    const tenants = await fetchLimits(requestSignal).catch((error: Error) => error);
    if (!requestSignal.aborted)
      show(drop, relabeling(metrics, cluster, tenants), hasQueryTimes() && seriesLimit(metrics, tenants));
  }

  function row(item: Value, total: Sums): { cells: Child[]; key: string } {
    const name = item.value === "" ? h("span", { class: "muted" }, "none") : item.value;
    const title =
      by === "metric" && item.value !== "" ? metric(item.value) : h("span", { class: "mono" }, name);
    const cells: Child[] = [title, [long(item.series), meter(item.series / total.series)]];
    cells.push(formatGrowth(item), bytes(item.bytes));
    if (hasQueryTimes()) {
      const seconds = (Date.now() - (item.lastQueriedMs ?? 0)) / 1000;
      const lastQueried = seconds < 3600 ? "within 1h" : `${age(seconds)} ago`;
      cells.push(item.lastQueriedMs ? lastQueried : "unknown");
    }
    return { key: item.value, cells };
  }

  /** Renders a metric with a checkbox to drop it and a button that shows its label cardinality. */
  function metric(name: string): Child {
    const box = h("input", {
      type: "checkbox",
      checked: selected.has(name),
      "aria-label": `Drop ${name}`,
      onchange: () => {
        if (box.checked) selected.add(name);
        else selected.delete(name);
        void drawDrop();
      },
    });
    const details = h("div", null);
    const labelsButton = h(
      "button",
      {
        type: "button",
        class: "plain small",
        title: "Show the number of values per label",
        onclick: () => void toggleLabelCounts(name, details),
      },
      "labels",
    );
    return [h("label", { class: "mono" }, box, " ", name), " ", labelsButton, details];
  }

  async function toggleLabelCounts(name: string, details: HTMLElement): Promise<void> {
    if (details.childElementCount > 0) return show(details);
    const selector = `{__name__=${quote(name)}${cluster && `,cluster=${quote(cluster)}`}}`;
    const params = { "match[]": selector, ...times.bounds() };
    try {
      const names = (await call<string[]>("labels", params, signal)).data.filter(
        (label) => label !== "__name__",
      );
      const counts = await Promise.all(
        names.map(async (label) => {
          const values = await call<string[]>(
            `label/${encodeURIComponent(label)}/values`,
            { ...params, limit: "10000" },
            signal,
          );
          return { label, count: values.data.length };
        }),
      );
      counts.sort((a, b) => b.count - a.count);
      show(
        details,
        counts.map(({ label, count }) => [
          h(
            "span",
            { class: "label" },
            h("i", null, `${label} `),
            count >= 10000 ? "10,000 or more" : long(count),
          ),
          " ",
        ]),
      );
    } catch (error) {
      if (!signal.aborted) show(details, errorMessage(error));
    }
  }

  /** Fills the cluster selector with the clusters in the selected time range. */
  async function clusters(requestSignal: AbortSignal): Promise<void> {
    const names = (await call<string[]>("label/cluster/values", times.bounds(), requestSignal)).data;
    if (cluster !== "" && !names.includes(cluster)) names.push(cluster);
    show(
      clusterSelect,
      h("option", { value: "" }, "All clusters"),
      names.sort().map((name) => h("option", { value: name }, name)),
    );
    clusterSelect.value = cluster;
  }

  async function refresh(): Promise<void> {
    save();
    request.abort();
    request = new AbortController();
    const requestSignal = AbortSignal.any([signal, request.signal]);
    const params: Record<string, string> = {
      ...times.bounds(),
      by: { metric: "__name__", cluster: "cluster", label }[by],
      limit: FETCH_LIMIT,
      offset: earlier,
    };
    if (cluster !== "") params["match[]"] = `{cluster=${quote(cluster)}}`;
    const isFiltered = by === "metric" && unused !== "";
    if (isFiltered) params.period = unused;
    list.setAttribute("aria-busy", "true");
    try {
      const [response] = await Promise.all([
        call<Usage>(isFiltered ? "status/unused_metrics" : "status/usage", params, requestSignal),
        clusters(requestSignal),
      ]);
      usage = response.data;
      show(
        notes,
        response.warnings.map((text) => h("p", { class: "warning" }, text)),
        (usage.caveats ?? []).map((text) =>
          h("p", { class: "warning" }, `These metrics may be in use, so no rule is generated: ${text}.`),
        ),
        (usage.broadSelectors ?? []).map(({ selector, metrics }) =>
          h(
            "p",
            { class: "muted" },
            h("code", null, selector),
            ` has no exact metric name, and keeps ${plural(metrics, "metric")} off this list.`,
          ),
        ),
      );
      draw();
    } catch (error) {
      if (!requestSignal.aborted) show(notes, errorMessage(error));
    }
    if (!requestSignal.aborted) list.removeAttribute("aria-busy");
  }

  every(300, signal, refresh);
}
