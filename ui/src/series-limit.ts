// Generates the limit that caps the series of individual metrics.

import { h, show } from "./dom";
import { limitsSnippet } from "./limits-snippet";

let maxSeries = 10_000;

/** Renders the setting that limits each of `metrics` in the selected tenant. */
export function seriesLimit(metrics: string[]): HTMLElement {
  const snippet = h("div", null);
  const input = h("input", { type: "number", min: 1, required: true, value: maxSeries, oninput: draw });

  function draw(): void {
    if (input.validity.valid) maxSeries = input.valueAsNumber;
    const entries = metrics.map((name) => `  ${JSON.stringify(name)}: ${maxSeries}`);
    show(snippet, limitsSnippet(["max_series_per_metric_overrides:", ...entries]));
  }

  draw();
  return h(
    "div",
    { class: "setup" },
    h("h2", null, "Or limit the series"),
    h("label", { class: "field" }, "Maximum active series per metric, in all clusters", input),
    h("p", null, "At the limit, Varve refuses new series. Existing series still accept samples."),
    snippet,
  );
}
