// The heatmap of histograms: time on the horizontal axis, buckets on the vertical axis, counts as colors.

import type uPlot from "uplot";

import { chart, resolveColor, stepTimes } from "./chart";
import { h, show, type Child } from "./dom";
import { dateTime, long, rounded } from "./format";
import type { HistogramGrid } from "./histogram-grid";
import type { Range } from "./time-range";

/** Minimum distance between the labels of the bucket axis, in pixels. */
const LABEL_DISTANCE = 18;
/** Maximum height of a row, relative to the median. It limits the gaps between native buckets. */
const MAX_ROW_HEIGHT = 8;
/** Opacity of the smallest count above zero. */
const MIN_OPACITY = 0.06;

/**
 * Returns the position of each bound on the bucket axis. Classic buckets have equal heights. Native
 * buckets are sparse, so they use a logarithmic scale that preserves the gaps between them.
 */
function positions({ bounds, rows, native }: HistogramGrid): number[] {
  const heights = rows.map((_, i) => (native ? Math.abs(Math.log(bounds[i + 1]! / bounds[i]!)) : 1));
  const isUsable = (height: number): boolean => Number.isFinite(height) && height > 0;
  const usable = heights.filter(isUsable).sort((a, b) => a - b);
  const median = usable[(usable.length - 1) >> 1] ?? 1;
  let top = 0;
  return [
    0,
    ...heights.map((height) => (top += isUsable(height) ? Math.min(height / median, MAX_ROW_HEIGHT) : 1)),
  ];
}

/** Draws a grid with at least one row. Returns a function that destroys the heatmap. */
export function heatmap(
  container: HTMLElement,
  grid: HistogramGrid,
  range: Range,
  zoom: (from: number, to: number) => void,
): () => void {
  const { bounds, rows, histograms, native } = grid;
  const times = stepTimes(range);
  const edges = positions(grid);
  const max = rows.reduce((max, row) => Math.max(max, ...row), 0);
  const color = resolveColor("--heat");

  function paint(plot: uPlot): void {
    const { ctx } = plot;
    const xs = [...times, range.end + range.step].map((at) =>
      Math.round(plot.valToPos(at - range.step / 2, "x", true)),
    );
    const ys = edges.map((edge) => Math.round(plot.valToPos(edge, "y", true)));
    ctx.fillStyle = color;
    rows.forEach((row, y) =>
      row.forEach((count, x) => {
        if (count <= 0) return;
        ctx.globalAlpha = MIN_OPACITY + ((1 - MIN_OPACITY) * count) / max;
        ctx.fillRect(xs[x]!, ys[y + 1]!, xs[x + 1]! - xs[x]!, ys[y]! - ys[y + 1]!);
      }),
    );
  }

  function tooltip(plot: uPlot, step: number, top: number): Child {
    const position = plot.posToVal(top, "y");
    const row = edges.findLastIndex((edge) => edge <= position);
    const count = rows[row]?.[step];
    if (count === undefined) return null;
    const bucket = `from ${rounded(bounds[row]!)} to ${rounded(bounds[row + 1]!)}`;
    return [h("b", null, rounded(count)), ` ${bucket}`, h("br", null), dateTime(times[step]! * 1000)];
  }

  /** Returns the positions of the bounds that have space for a label. */
  function splits(plot: uPlot): number[] {
    const minDistance = (edges.at(-1)! * LABEL_DISTANCE) / (plot.height - 60);
    let last = -Infinity;
    return edges.filter((edge) => edge - last >= minDistance && ((last = edge), true));
  }

  const kind = native ? "native" : "classic";
  const area = h("div", { class: "plot" });
  show(
    container,
    area,
    h(
      "p",
      { class: "heat-scale" },
      h("span", null, "0", h("i", null), rounded(max)),
      h(
        "span",
        null,
        histograms === 1 ? `One ${kind} histogram` : `Sum of ${long(histograms)} ${kind} histograms`,
        `, with buckets from ${rounded(bounds[0]!)} to ${rounded(bounds.at(-1)!)}`,
      ),
    ),
  );
  const plot = chart(area, {
    range,
    zoom,
    // uPlot draws the axis of a scale only if a series uses that scale.
    series: [{ style: { points: { show: false } }, values: times.map(() => 0) }],
    valueAxis: {
      grid: { show: false },
      splits,
      values: (_, splits) => splits.map((edge) => rounded(bounds[edges.indexOf(edge)]!, 3)),
    },
    valueScale: { range: [0, edges.at(-1)!] },
    paint,
    tooltip,
  });
  return () => plot.destroy();
}
