// The Query page: shows expressions as a graph, a table or a query plan. The URL holds the page state,
// with the same parameter names as the Prometheus UI.

import { call, type ApiResponse } from "./api";
import { segmentedControl, h, show, type Child } from "./dom";
import { editor } from "./editor";
import { explainView } from "./explain";
import { duration, long, formatDuration } from "./format";
import { graph, MAX_LINES, type Line } from "./graph";
import { errorMessage } from "./components";
import { count, MAX_ROWS, results, type Result } from "./results";
import { TimeRangePicker } from "./time-range";

type View = "graph" | "table" | "explain";
const VIEWS = [
  ["graph", "Graph"],
  ["table", "Table"],
  ["explain", "Explain"],
] as const;

interface Panel {
  element: HTMLElement;
  text(): string;
  view(): View;
  run(): void;
  focus(): void;
  destroy(): void;
}

/** Parses the page state from the URL. The first panel's time range applies to all panels. */
function parseUrl(search: URLSearchParams): {
  panels: { text: string; view: View }[];
  times: TimeRangePicker;
} {
  const panels: { text: string; view: View }[] = [];
  for (let i = 0; search.has(`g${i}.expr`); i++) {
    const tab = search.get(`g${i}.tab`) ?? "graph";
    const view = tab === "1" || tab === "table" ? "table" : tab === "explain" ? "explain" : "graph";
    panels.push({ text: search.get(`g${i}.expr`)!, view });
  }
  return { panels, times: TimeRangePicker.from(search) };
}

export function queries(container: HTMLElement, signal: AbortSignal): void {
  const { panels: initial, times } = parseUrl(new URLSearchParams(location.search));
  let panels: Panel[] = [];
  const list = h("div", null);
  const runAll = (): void => panels.forEach((panel) => panel.run());

  let saveTimer = 0;
  signal.addEventListener("abort", () => clearTimeout(saveTimer));

  /** Saves the page state to the URL. Debounced, because browsers rate-limit history updates. */
  function scheduleSave(): void {
    clearTimeout(saveTimer);
    saveTimer = setTimeout(write, 300);
  }

  function write(): void {
    const url = new URL(location.href);
    const search = new URLSearchParams();
    panels.forEach((panel, i) => {
      search.set(`g${i}.expr`, panel.text());
      search.set(`g${i}.tab`, { graph: "0", table: "1", explain: "explain" }[panel.view()]);
      times.write(search, i);
    });
    url.search = search.toString();
    history.replaceState(null, "", url);
  }

  function add(text = "", view: View = "graph"): Panel {
    const created = panel(text, view, times, scheduleSave, () => {
      created.destroy();
      panels = panels.filter((other) => other !== created);
      if (panels.length === 0) add();
      scheduleSave();
    });
    panels.push(created);
    list.append(created.element);
    return created;
  }

  const bar = times.controls(() => (scheduleSave(), runAll()));
  show(
    container,
    h("h1", { class: "hidden" }, "Query"),
    bar,
    list,
    h("button", { type: "button", onclick: () => add().focus() }, "Add an expression"),
  );
  if (initial.length === 0) add().focus();
  for (const { text, view } of initial) add(text, view);
  runAll();
  signal.addEventListener("abort", () => panels.forEach((panel) => panel.destroy()));
}

function panel(
  text: string,
  view: View,
  times: TimeRangePicker,
  changed: () => void,
  remove: () => void,
): Panel {
  let running = new AbortController();
  /** Destroys the current graph. The graph stays visible until the next result arrives. */
  let destroyGraph = (): void => {};
  const input = editor(text, () => (changed(), run()), changed);
  const status = h("span", { class: "query-stats", role: "status" });
  const notes = h("div", null);
  const output = h("div", { class: "output" });
  const views = segmentedControl("View", VIEWS, view, (selected) => {
    view = selected;
    changed();
    run();
  });
  const element = h(
    "section",
    { class: "panel" },
    h(
      "div",
      { class: "query-input" },
      input.element,
      h("button", { type: "button", class: "primary run", onclick: () => (changed(), run()) }, "Run"),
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
    h("div", { class: "toolbar" }, views, status),
    notes,
    output,
  );

  async function run(): Promise<void> {
    running.abort();
    running = new AbortController();
    const { signal } = running;
    const query = input.text().trim();
    if (query === "") {
      element.removeAttribute("aria-busy");
      show(output);
      show(notes);
      show(status);
      return;
    }
    element.setAttribute("aria-busy", "true");
    show(status, "Running…");
    const startedAt = Date.now();
    const timer = setInterval(
      () => show(status, `Running for ${duration((Date.now() - startedAt) / 1000)}…`),
      1000,
    );
    signal.addEventListener("abort", () => clearInterval(timer));
    try {
      const [response, summary] = await execute(query, signal);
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
      show(output);
    } finally {
      clearInterval(timer);
      if (!signal.aborted) element.removeAttribute("aria-busy");
    }
  }

  /** Runs the query and renders the result. Returns the response and a summary of its size. */
  async function execute(query: string, signal: AbortSignal): Promise<[ApiResponse<unknown>, string]> {
    const range = times.range(output.clientWidth);
    const params = { query, start: String(range.start), end: String(range.end), step: String(range.step) };
    if (view === "table") {
      const response = await call<Result>(
        "query",
        { query, time: String(times.end()), limit: String(MAX_ROWS) },
        signal,
        "POST",
      );
      destroyGraph();
      show(output, results(response.data));
      return [response, series(count(response.data))];
    }
    if (view === "explain") return [await explainView(output, params, signal), ""];
    const response = await call<{ result: Line[] }>(
      "query_range",
      { ...params, limit: String(MAX_LINES) },
      signal,
      "POST",
    );
    const { result } = response.data;
    const lines = result.filter((line) => line.values !== undefined);
    destroyGraph();
    if (lines.length > 0) {
      destroyGraph = graph(output, lines, range, (from, to) => times.zoom(from, to));
    } else {
      show(
        output,
        h(
          "p",
          { class: "muted" },
          result.length > 0
            ? "The result contains only native histograms. Use the Table view, or graph histogram_quantile(0.9, …)."
            : "No series in this time range.",
        ),
      );
    }
    return [response, `${series(result.length)}, step ${formatDuration(range.step)}`];
  }

  return {
    element,
    text: input.text,
    view: () => view,
    run: () => void run(),
    focus: input.focus,
    destroy: () => {
      running.abort();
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
