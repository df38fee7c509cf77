// The line graph and the stacked graph of a range query.

import uPlot from "uplot";

import type { RangeSeries } from "./api";
import { chart, stepTimes } from "./chart";
import { h, labels, show, type Child } from "./dom";
import { dateTime, parseValue } from "./format";
import { legend, type LegendState, type Line } from "./legend";
import type { Range } from "./time-range";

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

/** Maximum distance in pixels between the pointer and the line that the tooltip describes. */
const TOOLTIP_DISTANCE = 24;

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
 * Returns the outer edge of each line's area. Positive values are stacked upward, and negative values
 * downward.
 */
function stack(lines: Line[], hidden: Set<string>, steps: number): Line["values"][] {
  const [above, below] = [new Float64Array(steps), new Float64Array(steps)];
  return lines.map(({ key, values }) =>
    values.map((value, i) =>
      value === null || hidden.has(key) ? null : ((value < 0 ? below : above)[i]! += value),
    ),
  );
}

/** Draws the float samples of `series` with a legend. Returns a function that destroys the graph. */
export function graph(
  container: HTMLElement,
  series: RangeSeries[],
  range: Range,
  zoom: (from: number, to: number) => void,
  stacked: boolean,
  state: LegendState,
): () => void {
  const times = stepTimes(range);
  const lines = series.map(({ metric, values: samples = [] }, i): Line => {
    const values: Line["values"] = new Array(times.length).fill(null);
    for (const [at, text] of samples) {
      const value = parseValue(text);
      if (Number.isFinite(value)) values[Math.round((at - range.start) / range.step)] = value;
    }
    return { key: JSON.stringify(metric), metric, values, color: COLORS[i % COLORS.length]! };
  });
  if (lines.every(({ key }) => state.hidden.has(key))) state.hidden.clear();
  const positions = (): Line["values"][] =>
    stacked ? stack(lines, state.hidden, times.length) : lines.map(({ values }) => values);
  let edges = positions();
  let focused = -1;
  const width = stacked ? 1 : 1.4;

  /** Fills the area of each stacked line, leaving gaps where the line has no value. */
  function paint(plot: uPlot): void {
    if (!stacked) return;
    const { ctx } = plot;
    const xs = times.map((at) => plot.valToPos(at, "x", true));
    lines.forEach(({ values, color }, line) => {
      const edge = edges[line]!;
      ctx.beginPath();
      for (let from = 0, to = 0; from < times.length; from = ++to) {
        for (; edge[to] != null; to++) ctx.lineTo(xs[to]!, plot.valToPos(edge[to]!, "y", true));
        for (let i = to - 1; i >= from; i--)
          ctx.lineTo(xs[i]!, plot.valToPos(edge[i]! - values[i]!, "y", true));
        if (to === from) continue;
        ctx.fillStyle = `${color}70`;
        ctx.fill();
        ctx.beginPath();
      }
    });
  }

  /** Highlights a line, or no line for -1. */
  function focus(line: number): void {
    if (line === focused) return;
    if (focused >= 0) plot.series[focused + 1]!.width = width;
    if (line >= 0) plot.series[line + 1]!.width = 2 * width;
    focused = line;
    plot.setSeries(line < 0 ? null : line + 1, { focus: true });
  }

  function tooltip(plot: uPlot, step: number, top: number): Child {
    let [nearest, minDistance] = [-1, TOOLTIP_DISTANCE];
    lines.forEach(({ key, values }, line) => {
      const edge = edges[line]![step];
      if (edge == null || state.hidden.has(key)) return;
      const outer = plot.valToPos(edge, "y");
      const inner = stacked ? plot.valToPos(edge - values[step]!, "y") : outer;
      const distance = Math.max(Math.min(inner, outer) - top, top - Math.max(inner, outer));
      if (distance < minDistance) [nearest, minDistance] = [line, distance];
    });
    focus(nearest);
    if (nearest < 0) return null;
    const { values, metric } = lines[nearest]!;
    return [
      h("b", null, String(values[step])),
      " ",
      dateTime(times[step]! * 1000),
      h("br", null),
      labels(metric),
    ];
  }

  function updateVisibility(): void {
    edges = positions();
    plot.batch(() => {
      lines.forEach(({ key }, line) => plot.setSeries(line + 1, { show: !state.hidden.has(key) }));
      plot.setData([times, ...edges]);
    });
  }

  const area = h("div", { class: "plot", onmouseleave: () => focus(-1) });
  const entries = legend(lines, state, updateVisibility, focus);
  show(container, area, entries);
  entries.scrollTop = state.scrollTop;
  const plot = chart(area, {
    range,
    zoom,
    series: lines.map(({ key, color }, line) => ({
      style: { stroke: color, width, points: { size: 4 }, show: !state.hidden.has(key) },
      values: edges[line]!,
    })),
    valueAxis: { values: (_, splits) => scale(splits) },
    valueScale: stacked
      ? { range: (_, min, max) => uPlot.rangeNum(Math.min(min, 0), Math.max(max, 0), 0.1, true) }
      : {},
    paint,
    tooltip,
  });
  return () => plot.destroy();
}
