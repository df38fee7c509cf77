#!/usr/bin/env bash
# parse-prometheus-text-format 1.1.1 (npm), which converts the Prometheus text format to objects.
#
# Expected: A histogram with a `path` label yields one object per path, each with buckets, count and
# sum, like a histogram without labels.
#
# Observed: The parser returns a single object without the label, count or sum. Each bucket has the
# value of the last path.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts \
  parse-prometheus-text-format@1.1.1 > /dev/null

cat > check.cjs <<'JS'
const module_ = require("parse-prometheus-text-format");
const parse = module_.default || module_;

const series = (labels, low, all) => {
  const set = labels ? `{${labels}}` : "";
  const bucket = (le) => `{${[labels, `le="${le}"`].filter(Boolean).join(",")}}`;
  return `took_bucket${bucket("1")} ${low}\ntook_bucket${bucket("+Inf")} ${all}\ntook_sum${set} ${all}\ntook_count${set} ${all}\n`;
};
const type = "# TYPE took histogram\n";
for (const text of [type + series("", 2, 3), type + series('path="/a"', 2, 3) + series('path="/b"', 70, 90)]) {
  console.log(JSON.stringify(parse(text)[0].metrics));
}
JS
node check.cjs | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
[{"buckets":{"1":"2","+Inf":"3"},"count":"3","sum":"3"}]
[{"buckets":{"1":"70","+Inf":"90"}}]
SEEN
