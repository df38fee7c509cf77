// The metrics explorer: a dialog that lists metrics with their metadata, and builds selectors from labels.

import { call } from "./api";
import { dialog, errorMessage, table } from "./components";
import { filter, h, show, type Child } from "./dom";
import { long } from "./format";
import { quote } from "./promql-string";

const MAX_ROWS = 200;
const MAX_NAMES = 50_000;
/** Maximum number of series that are fetched to list a metric's labels. */
const MAX_SERIES = 5000;
/** Maximum number of values displayed per label. */
const MAX_VALUES = 30;

type Metadata = Record<string, { type: string; help: string }[]>;

interface Metric {
  name: string;
  type: string;
  help: string;
}

export interface ExplorerActions {
  /** Inserts a selector at the cursor. */
  insert(selector: string): void;
  /** Replaces the expression and shows its graph. */
  graph(expression: string, display: "lines" | "heatmap"): void;
}

/** Metric names that PromQL would parse as a keyword or a number. */
const KEYWORDS = /^(inf|nan|on|ignoring|group_left|group_right|bool|atan2)$/i;

/** Formats a selector, quoting the names that require it. */
function selector(metric: string, labelValues = new Map<string, string>()): string {
  const matchers = [...labelValues].map(
    ([name, value]) => `${/^[a-z_]\w*$/i.test(name) ? name : quote(name)}=${quote(value)}`,
  );
  if (!/^[a-z_:][\w:]*$/i.test(metric) || KEYWORDS.test(metric)) {
    return `{${[quote(metric), ...matchers].join(", ")}}`;
  }
  return matchers.length > 0 ? `${metric}{${matchers.join(", ")}}` : metric;
}

/** Adds metadata to a name. Without metadata, the type is derived from the name's suffix. */
function describe(name: string, metadata: Map<string, Metadata[string]>): Metric {
  const [, family = "", suffix = ""] = /^(.*)_(total|bucket|sum|count)$/.exec(name) ?? [];
  const { type, help = "" } = (metadata.get(name) ?? metadata.get(family))?.[0] ?? {};
  return { name, help, type: type ?? { total: "counter", bucket: "histogram" }[suffix] ?? "" };
}

/** Returns the usual graph for a metric's type. */
function suggestion({ name, type }: Metric): Parameters<ExplorerActions["graph"]> {
  const rate = `rate(${selector(name)}[5m])`;
  if (type === "counter" || (/^(histogram|summary)$/.test(type) && /_(sum|count)$/.test(name)))
    return [rate, "lines"];
  if (type !== "histogram") return [selector(name), "lines"];
  return [name.endsWith("_bucket") ? `sum by (le) (${rate})` : `sum(${rate})`, "heatmap"];
}

/** Opens the explorer for the metrics that have samples in `range`. */
export function openExplorer(range: { start: string; end: string }, actions: ExplorerActions): void {
  let metrics: Metric[] | null = null;
  const search = filter("Filter by name or description", drawMetrics);
  const notes = h("div", null);
  const list = h("div", null, h("p", { class: "muted" }, "Loading…"));
  const overview = h("div", null, h("div", { class: "toolbar" }, search), notes, list);
  const details = h("div", null);
  const element = dialog("Metrics explorer", overview, details);
  const lifetime = new AbortController();
  element.addEventListener("close", () => lifetime.abort());
  search.focus();

  /** Returns a button that closes the dialog and then runs `action`. */
  const closingButton = (props: Record<string, string>, text: string, action: () => void): HTMLElement =>
    h("button", { type: "button", ...props, onclick: () => (element.close(), action()) }, text);

  function drawMetrics(): void {
    if (metrics === null) return;
    const words = search.value.toLowerCase().split(/\s+/);
    const matches = (text: string): boolean => words.every((word) => text.toLowerCase().includes(word));
    const visible = [
      ...metrics.filter(({ name }) => matches(name)),
      ...metrics.filter(({ name, help }) => !matches(name) && matches(`${name} ${help}`)),
    ];
    const row = (metric: Metric): { key: string; cells: Child[] } => {
      const { name, type, help } = metric;
      const labelsButton = h(
        "button",
        { type: "button", "aria-label": `Labels of ${name}`, onclick: () => openLabels(name, labelsButton) },
        "Labels",
      );
      const insert = (): void => actions.insert(selector(name));
      const graph = (): void => actions.graph(...suggestion(metric));
      return {
        key: name,
        cells: [
          [
            closingButton({ class: "link mono", title: "Insert at the cursor" }, name, insert),
            h("small", null, help),
          ],
          type,
          h(
            "span",
            { class: "actions" },
            labelsButton,
            closingButton({ "aria-label": `Graph ${name}` }, "Graph", graph),
          ),
        ],
      };
    };
    show(
      list,
      visible.length > 0 && table([["Metric", "wide"], ["Type"], [""]], visible.slice(0, MAX_ROWS).map(row)),
      h(
        "p",
        { class: "muted" },
        visible.length === 0 && (metrics.length === 0 ? "No metrics in this time range." : "No matches."),
        visible.length > MAX_ROWS &&
          `${long(visible.length - MAX_ROWS)} more. Use the filter to narrow the list.`,
      ),
    );
  }

  /** Shows the labels of a metric. Selecting a value adds it to the selector and narrows the list. */
  function openLabels(metric: string, opener: HTMLElement): void {
    const selected = new Map<string, string>();
    let series: Record<string, string>[] = [];
    let request = new AbortController();
    const preview = h("code", { class: "selector" });
    const valueSearch = filter("Filter label values", draw);
    const values = h("div", null, h("p", { class: "muted" }, "Loading…"));
    const back = (): void => {
      request.abort();
      show(details);
      overview.hidden = false;
      opener.focus();
    };
    const insert = (): void => actions.insert(selector(metric, selected));
    overview.hidden = true;
    show(
      details,
      h(
        "div",
        { class: "toolbar" },
        h("button", { type: "button", onclick: back }, "‹ All metrics"),
        valueSearch,
        closingButton({ class: "primary" }, "Insert selector", insert),
      ),
      preview,
      values,
    );
    valueSearch.focus();

    function valueButton(name: string, value: string, count: number): Child {
      const isSelected = selected.get(name) === value;
      const toggle = (): void => {
        if (isSelected) selected.delete(name);
        else selected.set(name, value);
        void fetchSeries();
      };
      return h(
        "button",
        {
          type: "button",
          class: "chip",
          "aria-label": `${name}=${value}`,
          "aria-pressed": String(isSelected),
          onclick: toggle,
        },
        value,
        h("small", null, ` ${long(count)}`),
      );
    }

    function draw(): void {
      const pairs = series.flatMap((labelSet) =>
        Object.entries(labelSet).filter(([name]) => name !== "__name__"),
      );
      const rows = [...Map.groupBy(pairs, ([name]) => name)].map(([name, ofLabel]) => {
        const byValue = [...Map.groupBy(ofLabel, ([, value]) => value)];
        const visible = byValue
          .filter(
            ([value]) => selected.has(name) || value.toLowerCase().includes(valueSearch.value.toLowerCase()),
          )
          .sort(
            ([a, some], [b, others]) =>
              others.length - some.length || a.localeCompare(b, "en", { numeric: true }),
          );
        const buttons = [
          visible.slice(0, MAX_VALUES).map(([value, { length }]) => valueButton(name, value, length)),
          visible.length > MAX_VALUES && h("small", null, `${long(visible.length - MAX_VALUES)} more`),
        ];
        return { key: name, cells: [h("b", { class: "mono" }, name), long(byValue.length), buttons] };
      });
      rows.sort((a, b) => a.key.localeCompare(b.key));
      show(
        values,
        series.length < MAX_SERIES
          ? h("p", { class: "muted" }, `${long(series.length)} series`)
          : h(
              "p",
              { class: "warning" },
              `The list covers only the first ${long(MAX_SERIES)} series. Select a value to narrow it.`,
            ),
        rows.length > 0 && table([["Label"], ["Values", "n"], ["Values and their series", "wide"]], rows),
      );
    }

    async function fetchSeries(): Promise<void> {
      request.abort();
      request = new AbortController();
      const signal = AbortSignal.any([lifetime.signal, request.signal]);
      const match = selector(metric, selected);
      show(preview, match);
      try {
        const params = { ...range, "match[]": match, limit: String(MAX_SERIES), partial_response: "true" };
        const response = await call<typeof series>("series", params, signal, "POST");
        series = response.data;
        draw();
      } catch (error) {
        if (!signal.aborted) show(values, errorMessage(error));
      }
    }

    void fetchSeries();
  }

  async function fetchMetrics(): Promise<void> {
    const { signal } = lifetime;
    try {
      const [names, metadata] = await Promise.all([
        call<string[]>("label/__name__/values", { ...range, limit: String(MAX_NAMES) }, signal),
        // The list is still useful without metadata.
        call<Metadata>("metadata", { limit_per_metric: "1" }, signal).catch(() => null),
      ]);
      const byName = new Map(Object.entries(metadata?.data ?? {}));
      metrics = names.data.map((name) => describe(name, byName));
      show(
        notes,
        names.warnings.map((text) => h("p", { class: "warning" }, text)),
      );
      drawMetrics();
    } catch (error) {
      if (!signal.aborted) show(list, errorMessage(error));
    }
  }

  void fetchMetrics();
}
