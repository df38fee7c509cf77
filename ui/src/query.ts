// The Query page: a list of panels that share a time range. The URL holds the page state, with the same
// parameter names as the Prometheus UI.

import { dropdown, h, show } from "./dom";
import { parseDuration } from "./format";
import { DISPLAYS, panel, type Panel, type PanelState } from "./query-panel";
import { TimeRangePicker } from "./time-range";
import { choice, parameter, saveState } from "./url-state";

const REFRESH_INTERVALS = [
  ["", "Auto-refresh off"],
  ["5s", "Refresh every 5s"],
  ["30s", "Refresh every 30s"],
  ["1m", "Refresh every 1m"],
  ["5m", "Refresh every 5m"],
] as const;

function panelsInUrl(search: URLSearchParams): PanelState[] {
  const panels: PanelState[] = [];
  for (let i = 0; search.has(`g${i}.expr`); i++) {
    const tab = parameter(`g${i}.tab`);
    panels.push({
      text: parameter(`g${i}.expr`),
      view: tab === "1" || tab === "table" ? "table" : tab === "explain" || tab === "json" ? tab : "graph",
      // Prometheus 2 writes the `stacked` parameter.
      display: parameter(`g${i}.stacked`) === "1" ? "stacked" : choice(`g${i}.display_mode`, DISPLAYS),
    });
  }
  return panels;
}

export function queries(container: HTMLElement, signal: AbortSignal): void {
  const search = new URLSearchParams(location.search);
  // The first panel's time range applies to all panels.
  const times = TimeRangePicker.from(search, "g0.");
  let panels: Panel[] = [];
  let interval = choice("refresh", REFRESH_INTERVALS);
  let refreshTimer = 0;
  const list = h("div", null);
  const runAll = (): void => panels.forEach((panel) => panel.run());

  function save(): void {
    const search = new URLSearchParams();
    panels.forEach((panel, i) => {
      const { text, view, display } = panel.state();
      search.set(`g${i}.expr`, text);
      search.set(`g${i}.tab`, { graph: "0", table: "1", json: "json", explain: "explain" }[view]);
      if (display !== "lines") search.set(`g${i}.display_mode`, display);
      times.write(search, `g${i}.`);
    });
    if (interval !== "") search.set("refresh", interval);
    saveState(search);
  }

  function add(state: PanelState = { text: "", view: "graph", display: "lines" }): Panel {
    const created = panel(state, times, save, () => {
      created.destroy();
      panels = panels.filter((other) => other !== created);
      (panels.at(-1) ?? add()).focus();
      save();
    });
    panels.push(created);
    list.append(created.element);
    return created;
  }

  function scheduleRefresh(): void {
    clearInterval(refreshTimer);
    if (interval === "") return;
    const refresh = (): void => void (document.hidden || panels.forEach((panel) => panel.refresh()));
    refreshTimer = setInterval(refresh, parseDuration(interval) * 1000);
  }

  const bar = times.controls(() => (save(), runAll()));
  bar.append(
    dropdown("Auto-refresh", REFRESH_INTERVALS, interval, (selected) => {
      interval = selected;
      save();
      scheduleRefresh();
    }),
  );
  show(
    container,
    h("h1", { class: "hidden" }, "Query"),
    bar,
    list,
    h("button", { type: "button", onclick: () => add().focus() }, "Add an expression"),
  );
  for (const state of panelsInUrl(search)) add(state);
  if (panels.length === 0) add().focus();
  runAll();
  scheduleRefresh();
  signal.addEventListener("abort", () => {
    clearInterval(refreshTimer);
    panels.forEach((panel) => panel.destroy());
  });
}
