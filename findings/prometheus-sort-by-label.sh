#!/usr/bin/env bash
# Prometheus 3.16.0 (Go module github.com/prometheus/prometheus v0.316.0).
#
# Expected: sort_by_label(m, "a") sorts the series that have the label a, even if other series lack
# it.
#
# Observed: With sixteen series, five of which lack the label, the other eleven are out of order. A
# series without the label compares as neither less nor greater than any other, so the sort order is
# undefined.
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
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql/promqltest"
)

func TestSort(t *testing.T) {
	load := "load 1m\n"
	for i := range 16 {
		if i%3 == 1 {
			load += fmt.Sprintf("  m{b=\"%02d\"} 1\n", i)
		} else {
			load += fmt.Sprintf("  m{a=\"%02d\", b=\"%02d\"} 1\n", i*7%16, i)
		}
	}
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 10000)
	for range 20 { // Storage returns the series in a different order each time.
		store := promqltest.LoadedStorage(t, load)
		query, err := engine.NewInstantQuery(context.Background(), store, nil, `sort_by_label(m, "a")`, time.Unix(0, 0))
		if err != nil {
			t.Fatal(err)
		}
		vector, err := query.Exec(context.Background()).Vector()
		if err != nil {
			t.Fatal(err)
		}
		var order []string
		for _, sample := range vector {
			if a := sample.Metric.Get("a"); a != "" {
				order = append(order, a)
			}
		}
		query.Close()
		if !slices.IsSorted(order) {
			fmt.Println("seen:", order)
			return
		}
	}
}
GO
go test -vet=off -count=1 -v . | grep '^seen: ' || { echo "the behavior has changed" >&2; exit 1; }
