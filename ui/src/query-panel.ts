// One expression on the Query page, shown as a graph, a table, JSON or a query plan.

import { call, type ApiResponse, type RangeSeries } from "./api";
import { errorMessage } from "./components";
import { segmentedControl, h, hasSelection, show, type Child } from "./dom";
import { editor } from "./editor";
import { explainView } from "./explain";
import { duration, long, formatDuration } from "./format";
import { graph } from "./graph";
import { heatmap } from "./heatmap";
import { histogramGrid, isClassicBucket } from "./histogram-grid";
import { LegendState } from "./legend";
import { openExplorer } from "./metrics-explorer";
import { openHistory, remember } from "./query-history";
import { count, json, MAX_ROWS, results, type Result } from "./results";
import type { Range, TimeRangePicker } from "./time-range";

/** Maximum number of series in a graph. More are unreadable and take seconds to draw. */
const MAX_LINES = 500;

const VIEWS = [
  ["graph", "Graph"],
  ["table", "Table"],
  ["json", "JSON"],
  ["explain", "Explain"],
] as const;

export const DISPLAYS = [
  ["lines", "Lines"],
  ["stacked", "Stacked"],
  ["heatmap", "Heatmap"],
] as const;

export interface PanelState {
  text: string;
  view: (typeof VIEWS)[number][0];
  display: (typeof DISPLAYS)[number][0];
}

export interface Panel {
  element: HTMLElement;
  state(): PanelState;
  /** Runs the expression in the editor. */
  run(): void;
  /** Repeats the last query, unless it is still running. Edits since that query are ignored. */
  refresh(): void;
  focus(): void;
  destroy(): void;
}

export function panel(
  { text, view, display }: PanelState,
  times: TimeRangePicker,
  changed: () => void,
  remove: () => void,
): Panel {
  let isRunning = false;
  /** Aborts the requests of the current view. */
  let lifetime = new AbortController();
  let lastQuery = "";
  let legendState = new LegendState();
  /** Destroys the current graph. The graph stays visible until the next result arrives. */
  let destroyGraph = (): void => {};
  const input = editor(text, submit, changed);
  const status = h("span", { class: "query-stats", role: "status" });
  const notes = h("div", null);
  const output = h("div", { class: "output" });
  const controls = h("span", { class: "controls" });
  const tool = (name: string, title: string, onclick: () => void): HTMLElement =>
    h("button", { type: "button", title, onclick }, name);
  const element = h(
    "section",
    { class: "panel" },
    h(
      "div",
      { class: "query-input" },
      input.element,
      h("button", { type: "button", class: "primary run", onclick: submit }, "Run"),
      h(
        "button",
        {
          type: "button",
          class: "plain",
          title: "Remove this expression",
          "aria-label": "Remove this expression",
          onclick: remove,
        },
        "✕",
      ),
    ),
    h(
      "div",
      { class: "toolbar" },
      controls,
      status,
      h(
        "span",
        { class: "controls tools" },
        tool("Metrics", "Explore metrics and their labels", explore),
        tool("History", "Select an earlier expression", () =>
          openHistory((text) => (input.replace(text), submit())),
        ),
        tool("Format", "Format the expression", () => void format()),
      ),
    ),
    notes,
    output,
  );
  drawControls();

  function drawControls(): void {
    show(
      controls,
      segmentedControl("View", VIEWS, view, (selected) => ((view = selected), drawControls(), submit())),
      view === "graph" &&
        segmentedControl("Display", DISPLAYS, display, (selected) => ((display = selected), submit())),
    );
  }

  function explore(): void {
    openExplorer(times.bounds(), {
      insert: input.insert,
      graph: (expression, suggested) => {
        [view, display] = ["graph", suggested];
        drawControls();
        input.replace(expression);
        submit();
      },
    });
  }

  async function format(): Promise<void> {
    const query = input.text();
    if (query.trim() === "") return;
    try {
      const { data } = await call<string>("format_query", { query }, undefined, "POST");
      if (input.text() === query) input.replace(data);
    } catch (error) {
      show(notes, errorMessage(error));
    }
  }

  /** Runs the expression in the editor on the user's request. */
  function submit(): void {
    const query = input.text().trim();
    if (query !== "") remember(query);
    changed();
    run();
  }

  function run(): void {
    const query = input.text().trim();
    if (query !== lastQuery) legendState = new LegendState();
    lastQuery = query;
    element.setAttribute("aria-busy", "true");
    show(status, "Running…");
    void update();
  }

  function replaceOutput(...content: Child[]): void {
    destroyGraph();
    destroyGraph = () => {};
    show(output, content);
  }

  /** Runs `lastQuery` and shows its result or error. */
  async function update(): Promise<void> {
    lifetime.abort();
    lifetime = new AbortController();
    isRunning = true;
    const { signal } = lifetime;
    const startedAt = Date.now();
    const timer = setInterval(
      () => show(status, `Running for ${duration((Date.now() - startedAt) / 1000)}…`),
      1000,
    );
    try {
      if (lastQuery === "") {
        replaceOutput();
        show(notes);
        show(status);
        return;
      }
      const [response, summary] = await execute(lastQuery, signal);
      if (signal.aborted) return;
      show(status, queryStats(response, summary));
      show(
        notes,
        response.warnings.map((text) => h("p", { class: "warning" }, text)),
        response.infos.map((text) => h("p", { class: "info" }, text)),
      );
    } catch (error) {
      if (signal.aborted) return;
      show(status);
      show(notes, errorMessage(error));
      replaceOutput();
    } finally {
      clearInterval(timer);
      if (!signal.aborted) {
        isRunning = false;
        element.removeAttribute("aria-busy");
      }
    }
  }

  /** Runs the query and renders the result. Returns the response and a summary of its size. */
  async function execute(query: string, signal: AbortSignal): Promise<[ApiResponse<unknown>, string]> {
    const range = times.range(output.clientWidth);
    const params = { query, start: String(range.start), end: String(range.end), step: String(range.step) };
    if (view === "table" || view === "json") {
      const response = await call<Result>(
        "query",
        { query, time: String(times.end()), limit: String(MAX_ROWS) },
        signal,
        "POST",
      );
      replaceOutput(view === "json" ? json(response.text) : results(response.data));
      return [response, series(count(response.data))];
    }
    if (view === "explain") return [await explainView(output, params, signal), ""];
    const response = await call<{ result: RangeSeries[] }>(
      "query_range",
      { ...params, limit: String(MAX_LINES) },
      signal,
      "POST",
    );
    const note = draw(response, range);
    if (note !== "") response.infos.push(note);
    return [response, `${series(response.data.result.length)}, step ${formatDuration(range.step)}`];
  }

  /** Draws the result of a range query. Returns a note for the user, or an empty string. */
  function draw(
    { data: { result }, warnings }: ApiResponse<{ result: RangeSeries[] }>,
    range: Range,
  ): string {
    const message = (text: string): string => (replaceOutput(h("p", { class: "muted" }, text)), "");
    if (result.length === 0) return message("No series in this time range.");
    const zoom = (from: number, to: number): void => times.zoom(from, to);
    const floats = result.filter(({ values }) => values !== undefined);
    if (display !== "heatmap" && floats.length > 0) {
      const destroyPrevious = destroyGraph;
      destroyGraph = graph(output, floats, range, zoom, display === "stacked", legendState);
      destroyPrevious();
      return result.some(({ histograms }) => histograms !== undefined)
        ? "The graph omits native histograms. Select Heatmap to show them."
        : "";
    }
    // The sum of a truncated result would look complete but be wrong.
    if (warnings.some((warning) => warning.includes("truncated"))) {
      return message(
        `A heatmap can add up at most ${MAX_LINES} series. Aggregate them with sum by (le) (…).`,
      );
    }
    const grid = histogramGrid(result, range);
    if (grid.histograms === 0) {
      return message(
        "A heatmap requires native histograms or series with an le label, such as sum by (le) (rate(…_bucket[5m])).",
      );
    }
    if (grid.rows.length === 0) return message("The histograms have no observations in this time range.");
    destroyGraph();
    destroyGraph = heatmap(output, grid, range, zoom);
    if (display !== "heatmap")
      return "The result contains only native histograms, so it is shown as a heatmap.";
    const omitted = floats.filter((item) => grid.native || !isClassicBucket(item)).length;
    return omitted > 0 ? `The heatmap omits the float samples of ${series(omitted)}.` : "";
  }

  return {
    element,
    state: () => ({ text: input.text(), view, display }),
    run,
    refresh: () => void (isRunning || view === "explain" || hasSelection(output) || update()),
    focus: input.focus,
    destroy: () => {
      lifetime.abort();
      destroyGraph();
      input.destroy();
      element.remove();
    },
  };
}

const series = (n: number): string => `${long(n)} series`;

/** Renders the result's size, duration, resolution and completeness. */
function queryStats({ coverage, durationMs }: ApiResponse<unknown>, summary: string): Child {
  const missing = [...(coverage?.missing_clusters ?? [])];
  if (coverage?.more_missing_clusters) missing.push(`${coverage.more_missing_clusters} more`);
  const from = coverage?.resolutions?.filter((resolution) => resolution !== "raw") ?? [];
  return [
    summary && h("span", null, summary),
    h("span", null, duration(durationMs / 1000)),
    from.length > 0 &&
      h(
        "span",
        { title: "Rollups were read in place of raw samples" },
        `resolution ${coverage!.resolutions!.join(", ")}`,
      ),
    coverage &&
      h(
        "span",
        { class: coverage.complete === false ? "warn-text" : "", title: JSON.stringify(coverage) },
        coverage.complete === false
          ? `incomplete${missing.length > 0 ? `: missing ${missing.join(", ")}` : ""}`
          : "complete",
      ),
  ];
}
