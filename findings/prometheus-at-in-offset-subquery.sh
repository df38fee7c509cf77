#!/usr/bin/env bash
# Prometheus 3.16.0 (Go module github.com/prometheus/prometheus v0.316.0).
#
# Expected: `x @ 30` is 30 at every step of a subquery, regardless of the evaluation time.
#
# Observed: If the subquery has a negative offset and its first step equals the evaluation time,
# the selector reads at an earlier time and the result is empty. A second later, the result is 30.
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

func TestSubquery(t *testing.T) {
	store := promqltest.LoadedStorage(t, "load 10s\n  x 0 10 20 30 40 50 60 70 80 90\n")
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 10000)
	text := "last_over_time(abs(x @ 30)[20m:10m] offset -10m)"
	for _, second := range []int64{1200, 1201} {
		query, err := engine.NewInstantQuery(context.Background(), store, nil, text, time.Unix(second, 0))
		if err != nil {
			t.Fatal(err)
		}
		vector, err := query.Exec(context.Background()).Vector()
		if err != nil {
			t.Fatal(err)
		}
		values := []float64{}
		for _, sample := range vector {
			values = append(values, sample.F)
		}
		fmt.Println("seen: at second", second, "the result is", values)
		query.Close()
	}
}
GO
go test -vet=off -count=1 -v . | grep '^seen: ' | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: at second 1200 the result is []
seen: at second 1201 the result is [30]
SEEN
