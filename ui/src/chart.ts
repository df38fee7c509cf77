// A uPlot chart with a time axis, a tooltip and zooming. Line graphs and heatmaps build on it.

import uPlot from "uplot";

import { h, show, type Child } from "./dom";
import { dateParts } from "./format";
import { zone } from "./settings";
import type { Range } from "./time-range";

const HEIGHT = 300;

export interface ChartOptions {
  range: Range;
  /** Receives the time range that the user drags over, in seconds. */
  zoom: (from: number, to: number) => void;
  /** The series, each with one value per step. */
  series: { style: uPlot.Series; values: (number | null)[] }[];
  valueAxis: uPlot.Axis;
  valueScale: uPlot.Scale;
  /** Draws above the grid and below the series. */
  paint: (plot: uPlot) => void;
  /** Returns the tooltip for the step and the vertical position of the pointer, or null for none. */
  tooltip: (plot: uPlot, step: number, top: number) => Child;
}

/** Resolves a CSS color variable, because uPlot draws on a canvas and cannot use variables. */
export function resolveColor(variable: string): string {
  const probe = h("i", null);
  probe.style.color = `var(${variable})`;
  document.body.append(probe);
  const resolved = getComputedStyle(probe).color;
  probe.remove();
  return resolved;
}

/** Returns the time of each step, in seconds. */
export function stepTimes({ start, end, step }: Range): number[] {
  return Array.from({ length: Math.round((end - start) / step) + 1 }, (_, i) => start + i * step);
}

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

/** Draws a chart in `container`, which must be part of the document. */
export function chart(container: HTMLElement, options: ChartOptions): uPlot {
  const { range, series } = options;
  const tooltip = h("div", { class: "tooltip", hidden: true });
  const line = resolveColor("--line");
  const axis = {
    stroke: resolveColor("--soft"),
    grid: { stroke: line, width: 1 },
    ticks: { stroke: line, width: 1, size: 4 },
    font: "11px system-ui, sans-serif",
  };
  const size = new ResizeObserver(
    () => container.clientWidth > 0 && plot.setSize({ width: container.clientWidth, height: HEIGHT }),
  );

  function updateTooltip(plot: uPlot): void {
    const { idx, left = 0, top = 0 } = plot.cursor;
    const content = idx == null ? null : options.tooltip(plot, idx, top);
    tooltip.hidden = content === null;
    if (tooltip.hidden) return;
    show(tooltip, content);
    const right = left > plot.over.clientWidth / 2;
    tooltip.style.left = right ? "" : `${left + 14}px`;
    tooltip.style.right = right ? `${plot.over.clientWidth - left + 14}px` : "";
    tooltip.style.top = `${Math.max(0, Math.min(top, plot.over.clientHeight - tooltip.offsetHeight))}px`;
  }

  const plot = new uPlot(
    {
      width: container.clientWidth,
      height: HEIGHT,
      tzDate: (at) =>
        zone.value === "utc" ? uPlot.tzDate(new Date(at * 1000), "Etc/UTC") : new Date(at * 1000),
      legend: { show: false },
      focus: { alpha: 0.25 },
      cursor: { y: false, points: { show: false }, drag: { setScale: false } },
      axes: [
        { ...axis, space: 70, values: (_, splits, _axis, _space, increment) => ticks(splits, increment) },
        { ...axis, size: 62, ...options.valueAxis },
      ],
      scales: { x: { range: [range.start, range.end] }, y: options.valueScale },
      series: [{}, ...series.map(({ style }) => style)],
      hooks: {
        drawAxes: [
          (plot) => {
            const { ctx, bbox } = plot;
            ctx.save();
            ctx.beginPath();
            ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
            ctx.clip();
            options.paint(plot);
            ctx.restore();
          },
        ],
        setCursor: [updateTooltip],
        setSelect: [
          (plot) => {
            const { left, width } = plot.select;
            if (width > 4) options.zoom(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
          },
        ],
        destroy: [() => size.disconnect()],
      },
    },
    [stepTimes(range), ...series.map(({ values }) => values)],
    container,
  );
  plot.over.append(tooltip);
  size.observe(container);
  return plot;
}
