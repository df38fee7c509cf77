#!/usr/bin/env bash
# prom-client 15.1.3 (npm), the standard client library for Node.js.
#
# Expected: Incrementing a counter with two different value pairs for its labels `from` and `to`
# creates two series.
#
# Observed: The library identifies a series by a string such as `from:a,to:b,`, without escaping
# commas. If a value contains a comma and the next label's name, two series get the same key. The
# second series is missing, and its count is added to the first.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts prom-client@15.1.3 > /dev/null

cat > check.cjs <<'JS'
const { Counter, Registry } = require("prom-client");

(async () => {
  const registry = new Registry();
  const hops = new Counter({ name: "hops_total", help: "Hops.", labelNames: ["from", "to"], registers: [registry] });
  hops.inc({ from: "a", to: "b,to:c" }, 1);
  hops.inc({ from: "a,to:b", to: "c" }, 10);
  hops.inc({ from: "a", to: "c" }, 100);
  console.log((await registry.metrics()).trim());
})();
JS
node check.cjs | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
# HELP hops_total Hops.
# TYPE hops_total counter
hops_total{from="a",to="b,to:c"} 11
hops_total{from="a",to="c"} 100
SEEN
