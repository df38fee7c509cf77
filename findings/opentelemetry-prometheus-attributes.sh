#!/usr/bin/env bash
# @opentelemetry/exporter-prometheus 0.223.2 (npm), with the output read by Prometheus' Go parser
# (github.com/prometheus/common v0.74.0).
#
# Expected: A counter with the attributes `http.method` and `http_method` gets one label
# http_method. As the OpenTelemetry specification requires, the label contains both values, joined
# by a semicolon.
#
# Observed: The exporter writes the label twice in one series, and the parser rejects the output.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts @opentelemetry/exporter-prometheus@0.223.2 \
  @opentelemetry/sdk-metrics@2.12.1 @opentelemetry/api@1.9.1 > /dev/null
cat > page.cjs <<'JS'
const { PrometheusSerializer } = require("@opentelemetry/exporter-prometheus");
const { MeterProvider, MetricReader } = require("@opentelemetry/sdk-metrics");

class Reader extends MetricReader {
  async onForceFlush() {}
  async onShutdown() {}
}
const reader = new Reader();
const meter = new MeterProvider({ readers: [reader] }).getMeter("finding");
const attributes = process.argv[2] === "both" ? { "http.method": "GET", http_method: "get" } : { "http.method": "GET" };
meter.createCounter("requests").add(1, attributes);
reader.collect().then(({ resourceMetrics }) => {
  process.stdout.write(new PrometheusSerializer(undefined, false, undefined, true, true).serialize(resourceMetrics));
});
JS
export GOFLAGS=-mod=mod
go mod init finding 2> /dev/null
go get github.com/prometheus/common/expfmt@v0.74.0 2> /dev/null
cat > main.go <<'GO'
package main

import (
	"fmt"
	"os"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

func main() {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	if _, err := parser.TextToMetricFamilies(os.Stdin); err != nil {
		fmt.Println("refused:", err)
	} else {
		fmt.Println("taken")
	}
}
GO
go build -o parse .
for which in one both; do
  node page.cjs "$which" > page
  grep ^requests page
  ./parse < page
done | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
requests_total{http_method="GET"} 1
taken
requests_total{http_method="GET",http_method="get"} 1
refused: text format parsing error in line 3: duplicate label names for metric "requests_total"
SEEN
