#!/usr/bin/env bash
# prometheus-query 3.5.1 (npm), a client for the Prometheus HTTP API.
#
# Expected: The value "+Inf" is parsed as Infinity. Prometheus returns it for `x / 0`, and for
# histogram_quantile() with a quantile above 1.
#
# Observed: The client returns NaN for +Inf and -Inf, in both query results and alerts. A check such
# as `value > limit` is then false for the largest possible value.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts prometheus-query@3.5.1 > /dev/null

cat > check.cjs <<'JS'
const http = require("http");
const { PrometheusDriver } = require("prometheus-query");

const values = ["1.5", "+Inf", "-Inf", "NaN"];
const responses = {
  "/api/v1/query": {
    resultType: "vector",
    result: values.map((value) => ({ metric: { value }, value: [1700000000, value] })),
  },
  "/api/v1/alerts": {
    alerts: [{ activeAt: "2023-11-14T22:13:20Z", labels: {}, annotations: {}, state: "firing", value: "+Inf" }],
  },
};
const server = http.createServer((request, response) => {
  response.setHeader("Content-Type", "application/json");
  response.end(JSON.stringify({ status: "success", data: responses[request.url.split("?")[0]] }));
});
server.listen(0, "127.0.0.1", async () => {
  const client = new PrometheusDriver({ endpoint: `http://127.0.0.1:${server.address().port}` });
  const { result } = await client.instantQuery("x / y");
  for (const { metric, value } of result) console.log(`result ${metric.labels.value} is read as ${value.value}`);
  const [alert] = await client.alerts();
  console.log(`alert with +Inf is read as ${alert.value}`);
  server.close();
});
JS
node check.cjs | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
result 1.5 is read as 1.5
result +Inf is read as NaN
result -Inf is read as NaN
result NaN is read as NaN
alert with +Inf is read as NaN
SEEN
