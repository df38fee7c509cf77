#!/usr/bin/env bash
# Prometheus 3.16.0 (Go module github.com/prometheus/prometheus v0.316.0).
#
# Expected: If a native histogram h has the same observations at minutes 0 and 2, `h == h offset 2m`
# returns a result at minute 2, regardless of later samples.
#
# Observed: The result disappears once a later sample has an observation in a new bucket. That
# sample shares a chunk with the sample at minute 2, and all histograms in a chunk get the same
# buckets, including empty ones. `==` treats the empty bucket as a difference.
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

func TestEquality(t *testing.T) {
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 10000)
	const text = "h == h offset 2m"
	for name, later := range map[string]string{"no later sample": "", "a later sample": "{{schema:0 count:3 sum:4 buckets:[1 2]}}"} {
		// The float sample between the histograms forces a new chunk.
		store := promqltest.LoadedStorage(t, `
load 1m
  h {{schema:0 count:1 sum:1 buckets:[1]}} 1 {{schema:0 count:1 sum:1 buckets:[1]}} `+later+"\n")
		query, err := engine.NewInstantQuery(context.Background(), store, nil, text, time.Unix(120, 0))
		if err != nil {
			t.Fatal(err)
		}
		vector, err := query.Exec(context.Background()).Vector()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Printf("seen: %s at minute 2, %s: %d\n", text, name, len(vector))
		query.Close()
	}
}
GO
go test -vet=off -count=1 -v . | grep '^seen: ' | sort | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: h == h offset 2m at minute 2, a later sample: 0
seen: h == h offset 2m at minute 2, no later sample: 1
SEEN
