#!/usr/bin/env bash
# Thanos 0.42.4 (Go module github.com/thanos-io/thanos v0.42.4).
#
# Expected: The Thanos querier returns the same result as Prometheus for the same raw samples. If a
# range starts with a counter's reset to 0, Prometheus does not extrapolate `increase` before that
# sample, because a counter cannot be negative.
#
# Observed: Thanos extrapolates. For `rate` and `increase`, it adds the value before the reset to
# all later samples, so the range no longer starts at 0. Other functions, such as `delta`, agree
# with Prometheus.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
# Thanos uses replace directives, which apply only in the main module, so build in a copy.
source=$(go mod download -json github.com/thanos-io/thanos@v0.42.4 | sed -n 's/^.*"Dir": "\(.*\)".*$/\1/p')
cp -R "$source" thanos
chmod -R u+w thanos
mkdir thanos/finding
cd thanos

cat > finding/main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"go.uber.org/atomic"

	"github.com/thanos-io/thanos/pkg/component"
	"github.com/thanos-io/thanos/pkg/dedup"
	"github.com/thanos-io/thanos/pkg/query"
	"github.com/thanos-io/thanos/pkg/store"
	"github.com/thanos-io/thanos/pkg/store/storepb"
	storetestutil "github.com/thanos-io/thanos/pkg/store/storepb/testutil"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	dir := must(os.MkdirTemp("", "finding"))
	defer os.RemoveAll(dir)
	db := must(tsdb.Open(dir, nil, nil, tsdb.DefaultOptions(), nil))
	defer db.Close()
	appender := db.Appender(context.Background())
	// A sample every 10 s; the counter restarts at second 100.
	for i := int64(0); i < 20; i++ {
		series := labels.FromStrings("__name__", "x", "instance", "a")
		must(appender.Append(0, series, i*10_000, float64(i%10*10)))
	}
	if err := appender.Commit(); err != nil {
		panic(err)
	}

	external := labels.FromStrings("region", "eu")
	server := store.NewTSDBStore(nil, db, component.Receive, external)
	client := storetestutil.TestClient{
		StoreClient: storepb.ServerAsClient(server, atomic.Bool{}),
		ExtLset:     []labels.Labels{external},
		MaxTime:     1_000_000,
	}
	clients := func() []store.Client { return []store.Client{client} }
	proxy := store.NewProxyStore(nil, nil, clients, component.Query, labels.EmptyLabels(), time.Minute, store.EagerRetrieval)
	create := query.NewQueryableCreator(nil, nil, proxy, 2, time.Minute, dedup.AlgorithmPenalty, 1)
	thanos := create(false, nil, nil, 0, false, false, nil, query.NoopSeriesStatsReporter)

	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1000, Timeout: time.Minute, LookbackDelta: time.Minute})
	// The first sample in the range (95, 145] is the 0 at second 100.
	for _, text := range []string{"delta(x[50s])", "increase(x[50s])"} {
		for _, side := range []struct {
			name    string
			storage storage.Queryable
		}{{"Prometheus", db}, {"Thanos", thanos}} {
			query := must(engine.NewInstantQuery(context.Background(), side.storage, nil, text, time.Unix(145, 0)))
			vector := must(query.Exec(context.Background()).Vector())
			fmt.Printf("seen: %s of %s: %.4g\n", text, side.name, vector[0].F)
			query.Close()
		}
	}
}
GO
CGO_ENABLED=0 go run -tags slicelabels ./finding | grep '^seen: ' | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: delta(x[50s]) of Prometheus: 50
seen: delta(x[50s]) of Thanos: 50
seen: increase(x[50s]) of Prometheus: 45
seen: increase(x[50s]) of Thanos: 50
SEEN
