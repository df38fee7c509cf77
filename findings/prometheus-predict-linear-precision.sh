#!/usr/bin/env bash
# Prometheus 3.16.0 (Go module github.com/prometheus/prometheus v0.316.0).
#
# Expected: For samples on a straight line, `predict_linear` returns the value of that line.
#
# Observed: The result loses most of its digits if the series is short and ended long ago. For three
# samples of the line `x = time()`, the prediction for the evaluation time is wrong by 22.5
# after 30 days. `deriv` returns the exact slope for the same range.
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

func TestPrediction(t *testing.T) {
	store := promqltest.LoadedStorage(t, "load 15s\n  x 0 15 30\n")
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 10000)
	at := time.UnixMilli(30*24*3600*1000 + 123)
	for _, text := range []string{"deriv(x[31d])", "predict_linear(x[31d], 0) - time()"} {
		query, err := engine.NewInstantQuery(context.Background(), store, nil, text, at)
		if err != nil {
			t.Fatal(err)
		}
		vector, err := query.Exec(context.Background()).Vector()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Printf("seen: %s is %.3f\n", text, vector[0].F)
		query.Close()
	}
}
GO
go test -vet=off -count=1 -v . | grep '^seen: ' | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: deriv(x[31d]) is 1.000
seen: predict_linear(x[31d], 0) - time() is 22.500
SEEN
