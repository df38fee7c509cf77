// The legend of a graph: a sortable table with statistics, which also selects the visible series.

import { h, labels, show } from "./dom";
import { rounded } from "./format";

/** A series of a graph. */
export interface Line {
  key: string;
  metric: Record<string, string>;
  /** One value per step. Null represents a missing or non-finite value. */
  values: (number | null)[];
  color: string;
}

/** The user's choices in a legend. They outlast the graph, which each refresh replaces. */
export class LegendState {
  /** Keys of the hidden series. */
  hidden = new Set<string>();
  /** Index of the statistic that sorts the rows, or -1 for the order of the result. */
  sortBy = -1;
  descending = true;
  scrollTop = 0;
}

const STATISTICS: [string, (values: number[]) => number][] = [
  ["Last", (values) => values.at(-1)!],
  ["Min", (values) => Math.min(...values)],
  ["Mean", (values) => values.reduce((sum, value) => sum + value / values.length, 0)],
  ["Max", (values) => Math.max(...values)],
];

/**
 * Renders the legend. Calls `changed` after `state.hidden` has changed, and `highlight` with the index of
 * the line under the pointer, or -1.
 */
export function legend(
  lines: Line[],
  state: LegendState,
  changed: () => void,
  highlight: (line: number) => void,
): HTMLElement {
  const common = Object.fromEntries(
    Object.entries(lines[0]?.metric ?? {}).filter(
      ([name, value]) => lines.length > 1 && lines.every((line) => line.metric[name] === value),
    ),
  );
  const commonNames = Object.keys(common);

  /** Shows only one series, or all series if it is already the only one. Ctrl toggles the series. */
  function select(key: string, { ctrlKey, metaKey, shiftKey }: MouseEvent): void {
    if (ctrlKey || metaKey || shiftKey) {
      if (!state.hidden.delete(key)) state.hidden.add(key);
    } else {
      const others = lines.map((line) => line.key).filter((other) => other !== key);
      const isAlone = !state.hidden.has(key) && others.every((other) => state.hidden.has(other));
      state.hidden = new Set(isAlone ? [] : others);
    }
    draw();
    changed();
  }

  const rows = lines.map(({ key, metric, values, color }, index) => {
    const present = values.filter((value) => value !== null);
    const statistics = STATISTICS.map(([, compute]) => (present.length > 0 ? compute(present) : null));
    const swatch = h("i", { class: "swatch" });
    swatch.style.background = color;
    const rest = labels(metric, ...commonNames);
    const button = h(
      "button",
      {
        type: "button",
        class: "entry",
        title: "Show only this series. Hold Ctrl or Shift to show or hide it.",
        onclick: (event: MouseEvent) => select(key, event),
      },
      swatch,
      rest.childElementCount ? rest : "value",
    );
    const element = h(
      "tr",
      { "data-key": key, onmouseenter: () => highlight(index), onmouseleave: () => highlight(-1) },
      h("td", { class: "wide" }, button),
      statistics.map((value, i) =>
        h(
          "td",
          { class: "n", title: value, "data-name": STATISTICS[i]![0] },
          value === null ? "–" : rounded(value),
        ),
      ),
    );
    return { key, statistics, button, element };
  });

  const headers = STATISTICS.map(([name], index) => {
    const sort = (): void => {
      state.descending = state.sortBy !== index || !state.descending;
      state.sortBy = index;
      draw();
    };
    return h("th", { class: "n" }, h("button", { type: "button", class: "sort", onclick: sort }, name));
  });
  const body = h("tbody", null);

  function draw(): void {
    headers.forEach((header, index) => {
      header.ariaSort = index !== state.sortBy ? null : state.descending ? "descending" : "ascending";
    });
    for (const { key, button } of rows) button.ariaPressed = String(!state.hidden.has(key));
    const sortKey = (row: (typeof rows)[number]): number => row.statistics[state.sortBy] ?? -Number.MAX_VALUE;
    const sorted = rows.toSorted((a, b) => (sortKey(a) - sortKey(b)) * (state.descending ? -1 : 1));
    show(
      body,
      sorted.map(({ element }) => element),
    );
  }

  draw();
  const title = h(
    "th",
    { class: "text" },
    commonNames.length > 0 ? ["Common labels: ", labels(common)] : "Series",
  );
  const element = h(
    "div",
    { class: "legend", onscroll: () => element.isConnected && (state.scrollTop = element.scrollTop) },
    h("table", { class: "cards" }, h("thead", null, h("tr", null, title, headers)), body),
  );
  return element;
}
