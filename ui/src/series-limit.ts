// Generates the limit that caps the series of individual metrics.

import { h, show } from "./dom";
import { replacingSnippet, type TenantLimits } from "./limits-snippet";

let maxSeries = 10_000;

/** Renders the setting that limits each of `metrics` in the selected tenant. */
export function seriesLimit(metrics: string[], tenants: TenantLimits[] | Error): HTMLElement {
  const snippet = h("div", null);
  const input = h("input", { type: "number", min: 1, required: true, value: maxSeries, oninput: draw });

  function draw(): void {
    if (input.validity.valid) maxSeries = input.valueAsNumber;
    const added = Object.fromEntries(metrics.map((name) => [name, maxSeries]));
    show(
      snippet,
      replacingSnippet(tenants, (limits) => [
        "max_series_per_metric_overrides:",
        ...Object.entries({ ...limits.max_series_per_metric_overrides, ...added }).map(
          ([name, limit]) => `  ${JSON.stringify(name)}: ${limit}`,
        ),
      ]),
    );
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
