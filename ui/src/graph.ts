// The Graph view: a uPlot chart with a tooltip and a legend.

import uPlot from "uplot";

import { h, labels, show } from "./dom";
import { dateTime, dateParts } from "./format";
import { zone } from "./settings";
import type { Range } from "./time-range";

export interface Line {
  metric: Record<string, string>;
  values?: [number, string][];
}

/** Maximum number of series requested. More are unreadable and take seconds to draw. */
export const MAX_LINES = 500;

const COLORS = [
  "#2b8f86",
  "#d9693f",
  "#4a7fc9",
  "#c28a17",
  "#9a62d0",
  "#5b9a3c",
  "#cf4a63",
  "#1b9cc0",
  "#97725f",
  "#d65b9b",
  "#6a77d6",
  "#87911f",
];

const css = (name: string): string => getComputedStyle(document.documentElement).getPropertyValue(name);

/** Resolves a CSS color variable, because uPlot draws on a canvas and cannot use variables. */
function resolveColor(variable: string): string {
  const probe = h("i", null);
  probe.style.color = css(variable);
  document.body.append(probe);
  const resolved = getComputedStyle(probe).color;
  probe.remove();
  return resolved;
}

const number = (text: string): number | null => {
  const value = Number(text.replace("Inf", "Infinity"));
  return Number.isFinite(value) ? value : null;
};

/** Formats the time axis, adding the date to the first tick of each day. */
function ticks(splits: number[], step: number): string[] {
  let day = "";
  return splits.map((at) => {
    const [, month, date, hour, minute, second] = dateParts(at * 1000);
    const pad2 = (n: number): string => String(n).padStart(2, "0");
    const today = `${pad2(month)}-${pad2(date)}`;
    const clock = `${pad2(hour)}:${pad2(minute)}${step < 60 ? `:${pad2(second)}` : ""}`;
    const text = step >= 86400 ? today : day === today ? clock : `${clock}\n${today}`;
    day = today;
    return text;
  });
}

/** Formats the value axis with SI prefixes. */
function scale(splits: number[]): string[] {
  const max = Math.max(...splits.map(Math.abs));
  const [unit, name] =
    max >= 1e15 || (max > 0 && max < 1e-3)
      ? [0, ""]
      : max >= 1e12
        ? [1e12, "T"]
        : max >= 1e9
          ? [1e9, "G"]
          : max >= 1e6
            ? [1e6, "M"]
            : max >= 1e4
              ? [1e3, "k"]
              : [1, ""];
  if (unit === 0) return splits.map((n) => n.toPrecision(3));
  return splits.map((n) => `${Number((n / unit).toPrecision(6))}${name}`);
}

/**
 * Draws `lines` and calls `zoom` with the time range that the user drags over. Returns a function that
 * destroys the graph.
 */
export function graph(
  container: HTMLElement,
  lines: Line[],
  { start, end, step }: Range,
  zoom: (from: number, to: number) => void,
): () => void {
  const times = Array.from(
    { length: Math.floor((end - start) / step + 1e-6) + 1 },
    (_, i) => start + i * step,
  );
  const columns = lines.map(({ values }) => {
    const column: (number | null)[] = new Array(times.length).fill(null);
    for (const [at, text] of values ?? []) column[Math.round((at - start) / step)] = number(text);
    return column;
  });

  const common = Object.fromEntries(
    Object.entries(lines[0]?.metric ?? {}).filter(
      ([name, value]) => lines.length > 1 && lines.every((line) => line.metric[name] === value),
    ),
  );
  const hidden = Object.keys(common);
  const plot = h("div", { class: "plot" });
  const tooltip = h("div", { class: "tooltip", hidden: true });
  const entries = lines.map((line, i) => {
    const swatch = h("i", { class: "swatch" });
    swatch.style.background = COLORS[i % COLORS.length]!;
    const rest = labels(line.metric, ...hidden);
    return h(
      "button",
      { type: "button", class: "entry", onclick: () => toggleIsolate(i) },
      swatch,
      rest.childElementCount ? rest : "value",
    );
  });
  show(
    container,
    plot,
    hidden.length > 0 && h("p", { class: "common" }, "Common labels: ", labels(common)),
    h("div", { class: "legend" }, entries),
  );

  let focused = 0;
  const [line, soft] = [resolveColor("--line"), resolveColor("--soft")];
  const axis = {
    stroke: soft,
    grid: { stroke: line, width: 1 },
    ticks: { stroke: line, width: 1, size: 4 },
    font: "11px system-ui, sans-serif",
  };
  const chart = new uPlot(
    {
      width: plot.clientWidth,
      height: 300,
      tzDate: (at) =>
        zone.value === "utc" ? uPlot.tzDate(new Date(at * 1000), "Etc/UTC") : new Date(at * 1000),
      legend: { show: false },
      focus: { alpha: lines.length > 1 ? 0.25 : 1 },
      cursor: { y: false, focus: { prox: 24 }, points: { size: 6 }, drag: { setScale: false } },
      axes: [
        { ...axis, values: (_, splits, _axis, _space, increment) => ticks(splits, increment) },
        { ...axis, size: 62, values: (_, splits) => scale(splits) },
      ],
      scales: { x: { range: [start, end] } },
      series: [
        {},
        ...lines.map((_, i) => ({
          stroke: COLORS[i % COLORS.length],
          width: 1.4,
          points: { size: 4 },
          spanGaps: false,
        })),
      ],
      hooks: {
        setSeries: [(_, series) => (focused = series ?? 0)],
        setCursor: [updateTooltip],
        setSelect: [
          (plot) => {
            const { left, width } = plot.select;
            if (width > 4) zoom(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
          },
        ],
      },
    },
    [times, ...columns] as uPlot.AlignedData,
    plot,
  );
  chart.over.append(tooltip);

  function updateTooltip(plot: uPlot): void {
    const { idx, left = 0, top = 0 } = plot.cursor;
    const value = idx == null ? null : plot.data[focused]?.[idx];
    tooltip.hidden = focused === 0 || idx == null || value == null;
    if (tooltip.hidden) return;
    show(
      tooltip,
      h("b", null, String(value)),
      " ",
      dateTime(times[idx!]! * 1000),
      h("br", null),
      labels(lines[focused - 1]!.metric),
    );
    const right = left > plot.over.clientWidth / 2;
    tooltip.style.left = right ? "" : `${left + 14}px`;
    tooltip.style.right = right ? `${plot.over.clientWidth - left + 14}px` : "";
    tooltip.style.top = `${Math.max(0, Math.min(top, plot.over.clientHeight - tooltip.offsetHeight))}px`;
  }

  let isolated = -1;
  /** Isolates one series, or shows all series again if it was already isolated. */
  function toggleIsolate(i: number): void {
    isolated = isolated === i ? -1 : i;
    chart.batch(() =>
      lines.forEach((_, at) => chart.setSeries(at + 1, { show: isolated < 0 || at === isolated })),
    );
    entries.forEach((entry, at) => entry.classList.toggle("off", isolated >= 0 && at !== isolated));
  }

  const size = new ResizeObserver(
    () => plot.clientWidth > 0 && chart.setSize({ width: plot.clientWidth, height: 300 }),
  );
  size.observe(plot);
  return () => {
    size.disconnect();
    chart.destroy();
  };
}
