#!/usr/bin/env bash
# @grafana/promql-builder 0.0.6 (npm), which writes PromQL for dashboards as code. Needs promtool.
#
# One expects that what is put together from the builder's own parts is the query that they name.
#
# Seen: the strings of label_replace() and count_values() have no quotes, a negation is written
# as `-[object Object]`, and a subquery without a step lacks its colon; Prometheus refuses all
# four. Two more change without an error. Infinity becomes `null`, to Prometheus the name of a
# metric. And `without` with no labels is left out, so that series which should stay apart are
# summed into one.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts @grafana/promql-builder@0.0.6 > /dev/null
cat > build.cjs <<'JS'
const { spawnSync } = require("child_process");
const { writeFileSync } = require("fs");
const q = require("@grafana/promql-builder");

const judge = (expr) => {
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
]) console.log(`${meant}: ${judge(meant)}\n  ${built}: ${judge(`${built}`)}`);
JS
node build.cjs | tee seen
diff seen - <<'SEEN' || { echo "the behaviour has changed" >&2; exit 1; }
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
