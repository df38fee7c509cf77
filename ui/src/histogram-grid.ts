// Adds up the classic or native histograms of a range query in one grid of buckets and steps.

import type { RangeSeries } from "./api";
import { stepTimes } from "./chart";
import { parseValue } from "./format";
import type { Range } from "./time-range";

export interface HistogramGrid {
  /** The bucket bounds in ascending order. Row `i` is between bounds `i` and `i + 1`. */
  bounds: number[];
  /** The count of each row at each step. */
  rows: Float64Array[];
  /** Number of histograms that were added up. */
  histograms: number;
  native: boolean;
}

interface Bucket {
  lower: number;
  upper: number;
  /** Times in seconds, each with a count. */
  counts: [number, number][];
}

/** Relative difference between cumulative counts below which a bucket is empty, as in Prometheus. */
const ROUNDING_ERROR = 1e-12;

/** Returns whether a series is a bucket of a classic histogram. */
export const isClassicBucket = ({ metric, values }: RangeSeries): boolean =>
  values !== undefined && !Number.isNaN(parseValue(metric.le ?? ""));

/** Converts the cumulative series of one classic histogram to buckets. */
function classicBuckets(series: RangeSeries[]): Bucket[] {
  /** The bound and the cumulative count of the previous bucket, by time. */
  const previous = new Map<number, [number, number]>();
  const bound = ({ metric }: RangeSeries): number => parseValue(metric.le!);
  return series
    .toSorted((a, b) => bound(a) - bound(b) || 0)
    .flatMap((item) => {
      const upper = bound(item);
      // The lower bound changes over time if a smaller bucket is added or removed.
      const byLower = new Map<number, Bucket>();
      for (const [at, text] of item.values!) {
        const total = parseValue(text);
        const [lower, below] = previous.get(at) ?? [-Infinity, 0];
        // The labels le="1" and le="1.0" name the same bucket.
        if (!Number.isFinite(total) || lower === upper) continue;
        previous.set(at, [upper, Math.max(total, below)]);
        if (!byLower.has(lower)) byLower.set(lower, { lower, upper, counts: [] });
        byLower.get(lower)!.counts.push([at, total - below > total * ROUNDING_ERROR ? total - below : 0]);
      }
      return [...byLower.values()];
    });
}

function nativeBuckets(series: RangeSeries[]): Bucket[] {
  const byBounds = new Map<string, Bucket>();
  for (const [at, { buckets = [] }] of series.flatMap(({ histograms = [] }) => histograms)) {
    for (const [, lower, upper, text] of buckets) {
      const key = `${lower} ${upper}`;
      const count = parseValue(text);
      if (!byBounds.has(key))
        byBounds.set(key, { lower: parseValue(lower), upper: parseValue(upper), counts: [] });
      if (Number.isFinite(count)) byBounds.get(key)!.counts.push([at, count]);
    }
  }
  return [...byBounds.values()];
}

/**
 * Returns the grid of the native histograms in `series`. Without native histograms, it returns the grid of
 * the classic histograms, which may be empty.
 *
 * Overlapping buckets share one row, so that no count is interpolated.
 */
export function histogramGrid(series: RangeSeries[], range: Range): HistogramGrid {
  const native = series.filter(({ histograms }) => histograms !== undefined);
  const classic = Map.groupBy(series.filter(isClassicBucket), ({ metric }) =>
    JSON.stringify({ ...metric, le: undefined }),
  );
  const buckets = native.length > 0 ? nativeBuckets(native) : [...classic.values()].flatMap(classicBuckets);
  buckets.sort((a, b) => a.lower - b.lower || a.upper - b.upper || 0);

  const steps = stepTimes(range).length;
  const bounds = buckets.length > 0 ? [buckets[0]!.lower] : [];
  const rows: Float64Array[] = [];
  const addRow = (upper: number): void => {
    bounds.push(upper);
    rows.push(new Float64Array(steps));
  };
  for (const { lower, upper, counts } of buckets) {
    const top = bounds.at(-1)!;
    if (lower > top) addRow(lower);
    if (lower >= top) addRow(upper);
    else bounds[rows.length] = Math.max(top, upper);
    const row = rows.at(-1)!;
    for (const [at, count] of counts) row[Math.round((at - range.start) / range.step)]! += count;
  }
  return { bounds, rows, histograms: native.length || classic.size, native: native.length > 0 };
}
