#!/usr/bin/env bash
# @grafana/promql-builder 0.0.6 (npm), which generates PromQL for dashboards as code. This script
# requires promtool.
#
# Expected: The builder generates the query that its method calls describe.
#
# Observed: The string arguments of label_replace() and count_values() are unquoted, a negation is
# printed as `-[object Object]`, and a subquery without a step lacks its colon. Prometheus rejects
# all four. Two more queries silently change meaning. Infinity becomes `null`, which Prometheus
# parses as a metric name. `without` with no labels is omitted, so separate series are summed into
# one.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts @grafana/promql-builder@0.0.6 > /dev/null
cat > build.cjs <<'JS'
const { spawnSync } = require("child_process");
const { writeFileSync } = require("fs");
const q = require("@grafana/promql-builder");

const validate = (expr) => {
  writeFileSync("rules.yml", JSON.stringify({ groups: [{ name: "g", rules: [{ record: "r", expr }] }] }));
  const { status, error } = spawnSync("promtool", ["check", "rules", "rules.yml"]);
  if (error) throw error;
  return status === 0 ? "taken" : "refused";
};
const up = () => q.vector("up");
for (const [meant, built] of [
  ['label_replace(up, "host", "$1", "instance", "(.*):.*")', q.labelReplace(up(), "host", "$1", "instance", "(.*):.*")],
  ['count_values("state", up)', q.countValues("state", up())],
  ["-up", q.neg(up())],
  ["max_over_time((up)[1h:])", q.maxOverTime(q.subquery(up()).range("1h"))],
  ["up < Inf", q.lt(up(), q.n(Infinity))],
  ["sum without () (up)", q.sum(up()).without([])],
]) console.log(`${meant}: ${validate(meant)}\n  ${built}: ${validate(`${built}`)}`);
JS
node build.cjs | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
label_replace(up, "host", "$1", "instance", "(.*):.*"): taken
  label_replace(up, host, $1, instance, (.*):.*): refused
count_values("state", up): taken
  count_values(state, up): refused
-up: taken
  -[object Object]: refused
max_over_time((up)[1h:]): taken
  max_over_time((up)[1h]): refused
up < Inf: taken
  (up) < (null): taken
sum without () (up): taken
  sum(up): taken
SEEN
