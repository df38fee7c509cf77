#!/usr/bin/env bash
# metricsql v0.87.5 (Go), the query language of VictoriaMetrics.
#
# Expected: metricsql.Optimize() does not change a query's result. It rewrites `a{job="x"} + b` to
# `a{job="x"} + b{job="x"}`, because no other series of b can match. It correctly skips the argument
# of count_values(), which adds its own label to the result.
#
# Observed: The optimizer does not skip other functions that add a label. rollup() returns series
# with rollup="max", and quantiles_over_time("q", ...) returns series with q="0.99". A filter on
# such a label is pushed down to the stored series, which lack the label, so the result is empty.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOFLAGS=-mod=mod
go mod init finding 2> /dev/null
go get github.com/VictoriaMetrics/metricsql@v0.87.5 2> /dev/null

cat > main.go <<'GO'
package main

import (
	"fmt"

	"github.com/VictoriaMetrics/metricsql"
)

func main() {
	for _, text := range []string{
		`count_values("q", took) > limit{q="5"}`,
		`rollup(took[1h]) > limit{rollup="max"}`,
		`quantiles_over_time("q", 0.5, 0.99, took[1h]) > limit{q="0.99"}`,
	} {
		expr, err := metricsql.Parse(text)
		if err != nil {
			panic(err)
		}
		fmt.Printf("%s\n  becomes %s\n", text, metricsql.Optimize(expr).AppendString(nil))
	}
}
GO
go run . | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
count_values("q", took) > limit{q="5"}
  becomes count_values("q", took) > limit{q="5"}
rollup(took[1h]) > limit{rollup="max"}
  becomes rollup(took{rollup="max"}[1h]) > limit{rollup="max"}
quantiles_over_time("q", 0.5, 0.99, took[1h]) > limit{q="0.99"}
  becomes quantiles_over_time("q", 0.5, 0.99, took{q="0.99"}[1h]) > limit{q="0.99"}
SEEN
