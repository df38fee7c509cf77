#!/usr/bin/env bash
# @platformatic/promotel 0.2.2 (npm), which converts the Prometheus text format to OTLP.
#
# Expected: A histogram with two observations up to 1, two more up to 5 and one above has the bounds
# 1 and 5 and the counts 2, 2 and 1. The gauges `worker` and `worker_count` remain two metrics.
#
# Observed: The histogram has no bounds and one bucket, because each bucket line overwrites the
# previous one. No quantile can be computed from it. The suffix `_count` is also removed regardless
# of the metric type, so worker_count becomes a second data point of `worker`.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts \
  @platformatic/promotel@0.2.2 prom-client@15.1.3 > /dev/null
cat > convert.mjs <<'JS'
import { Gauge, Histogram, register } from "prom-client";
import { convert, parse } from "@platformatic/promotel";

const wait = new Histogram({ name: "wait_seconds", help: "Wait.", buckets: [1, 5] });
for (const value of [0.5, 0.5, 2, 3, 9]) wait.observe(value);
new Gauge({ name: "worker", help: "Whether this is a worker." }).set(1);
new Gauge({ name: "worker_count", help: "How many there are." }).set(8);
const request = convert(parse(await register.metrics()));
for (const { name, histogram, gauge } of request.resource_metrics[0].scope_metrics[0].metrics) {
  for (const point of histogram?.data_points ?? [])
    console.log(`${name}: bounds [${point.explicit_bounds}], counts [${point.bucket_counts}]`);
  for (const point of gauge?.data_points ?? []) console.log(`${name}: ${point.as_double}`);
}
JS
node convert.mjs | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
wait_seconds: bounds [], counts [5]
worker: 1
worker: 8
SEEN
