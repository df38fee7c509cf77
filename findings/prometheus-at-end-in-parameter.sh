#!/usr/bin/env bash
# Prometheus 3.16.0 (Go module github.com/prometheus/prometheus v0.316.0).
#
# Expected: `x @ end()` returns the value of x at the end of the range query at every step. This
# also holds in an aggregation parameter, such as the first argument of topk.
#
# Observed: The modifier is ignored in the parameter. With x = 1, 2, 3, 4, 5 at the five steps,
# topk(scalar(x @ end()), y) returns one series at the first step and five at the last.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOFLAGS=-mod=mod
go mod init finding 2> /dev/null
go get github.com/prometheus/prometheus/promql/promqltest@v0.316.0 2> /dev/null

cat > finding_test.go <<'GO'
package finding

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql/promqltest"
)

func TestParameter(t *testing.T) {
	store := promqltest.LoadedStorage(t, `
load 10s
  x      1 2 3 4 5
  y{n="1"} 1x4
  y{n="2"} 2x4
  y{n="3"} 3x4
  y{n="4"} 4x4
  y{n="5"} 5x4
`)
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 10000)
	for _, text := range []string{"scalar(x @ end())", "count(topk(scalar(x @ end()), y))"} {
		query, err := engine.NewRangeQuery(context.Background(), store, nil, text, time.Unix(0, 0), time.Unix(40, 0), 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		matrix, err := query.Exec(context.Background()).Matrix()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Print("seen: ", text, " is")
		for _, point := range matrix[0].Floats {
			fmt.Print(" ", point.F)
		}
		fmt.Println()
		query.Close()
	}
}
GO
go test -vet=off -count=1 -v . | grep '^seen: ' | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: scalar(x @ end()) is 5 5 5 5 5
seen: count(topk(scalar(x @ end()), y)) is 1 2 3 4 5
SEEN
