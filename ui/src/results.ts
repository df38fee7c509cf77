// The Table and JSON views: the result of an instant query.

import type { Histogram, RangeSeries, Sample } from "./api";
import { copyable, h, labels, type Child } from "./dom";
import { dateTime } from "./format";
import { table } from "./components";

export interface Result {
  resultType: "vector" | "matrix" | "scalar" | "string";
  result: (Sample & RangeSeries)[] | [number, string];
}

/** Maximum number of series requested and of samples shown per series. More would take seconds to render. */
export const MAX_ROWS = 1000;

function histogram({ count, sum, buckets = [] }: Histogram): Child {
  const bounds = ([kind, from, to]: [number, string, string, string]): string =>
    `${kind === 1 || kind === 3 ? "[" : "("}${from}, ${to}${kind === 0 || kind === 3 ? "]" : ")"}`;
  return h(
    "details",
    null,
    h("summary", null, `count ${count}, sum ${sum}`),
    buckets.map((bucket) => h("div", null, `${bounds(bucket)}: ${bucket[3]}`)),
  );
}

export function count({ resultType, result }: Result): number {
  return resultType === "vector" || resultType === "matrix" ? result.length : 1;
}

/** Renders a result as a table. */
export function results({ resultType, result }: Result): Child {
  if (resultType === "scalar" || resultType === "string") {
    return table([["Value"]], [{ cells: [h("span", { class: "mono" }, String(result[1]))] }]);
  }
  const series = result as Exclude<Result["result"], [number, string]>;
  if (series.length === 0) return h("p", { class: "muted" }, "No series.");
  const value = (item: (typeof series)[number]): Child => {
    if (item.value) return item.value[1];
    if (item.histogram) return histogram(item.histogram[1]);
    return [
      (item.values ?? [])
        .slice(-MAX_ROWS)
        .map(([at, text]) => h("div", null, `${text} `, h("small", null, dateTime(at * 1000)))),
      (item.histograms ?? []).map(([at, sample]) => [
        histogram(sample),
        h("small", null, dateTime(at * 1000)),
      ]),
    ];
  };
  return table(
    [
      ["Series", "wide"],
      ["Value", "n"],
    ],
    series.map((item) => ({ cells: [labels(item.metric), h("span", { class: "mono" }, value(item))] })),
  );
}

/** Maximum length of a response that is displayed. A range selector can return millions of samples. */
const MAX_JSON_LENGTH = 1_000_000;

/** Renders a response body as indented JSON. */
export function json(body: string): Child {
  if (body.length > MAX_JSON_LENGTH)
    return h(
      "p",
      { class: "muted" },
      "The response is too large to display. Select fewer series or samples.",
    );
  return copyable(JSON.stringify(JSON.parse(body), null, 2));
}
