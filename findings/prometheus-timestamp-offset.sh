#!/usr/bin/env bash
# Prometheus 3.16.0 (Go module github.com/prometheus/prometheus v0.316.0).
#
# Expected: `x @ 30 offset -30s` selects the sample at second 60, so timestamp() of it is 60.
#
# Observed: The result is 30. Inside timestamp(), the offset is ignored if the selector has `@`.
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

func TestTimestamp(t *testing.T) {
	store := promqltest.LoadedStorage(t, "load 10s\n  x 0 10 20 30 40 50 60 70 80 90\n")
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 10000)
	for _, text := range []string{"x @ 30 offset -30s", "timestamp(x @ 30 offset -30s)"} {
		query, err := engine.NewInstantQuery(context.Background(), store, nil, text, time.Unix(0, 0))
		if err != nil {
			t.Fatal(err)
		}
		vector, err := query.Exec(context.Background()).Vector()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Println("seen:", text, "is", vector[0].F)
		query.Close()
	}
}
GO
go test -vet=off -count=1 -v . | grep '^seen: ' | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: x @ 30 offset -30s is 60
seen: timestamp(x @ 30 offset -30s) is 30
SEEN
