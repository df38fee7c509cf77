#!/usr/bin/env bash
# OpenTelemetry Collector 0.165.0 (Go module of the deltatocumulative processor, v0.165.0).
#
# Expected: The cumulative total increases by one with each error. The application reports its error
# count with delta temporality and has one error every ten minutes.
#
# Observed: The total is 1 after each error, so `increase` is always 0. The processor drops a total
# that has not changed for five minutes (`max_stale`) and restarts it. Errors that occur every four
# minutes are counted correctly.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > finding_test.go <<'GO'
package finding

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/open-telemetry/opentelemetry-collector-contrib/processor/deltatocumulativeprocessor"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/consumer/consumertest"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/processor/processortest"
)

func total(pause time.Duration) (values []int64) {
	ctx := context.Background()
	factory, sink := deltatocumulativeprocessor.NewFactory(), new(consumertest.MetricsSink)
	settings := processortest.NewNopSettings(factory.Type())
	processor, err := factory.CreateMetrics(ctx, settings, factory.CreateDefaultConfig(), sink)
	if err != nil {
		panic(err)
	}
	processor.Start(ctx, componenttest.NewNopHost())
	for range 4 {
		begun := time.Now()
		time.Sleep(pause)
		metrics := pmetric.NewMetrics()
		metric := metrics.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics().AppendEmpty()
		metric.SetName("errors")
		sum := metric.SetEmptySum()
		sum.SetIsMonotonic(true)
		sum.SetAggregationTemporality(pmetric.AggregationTemporalityDelta)
		point := sum.DataPoints().AppendEmpty()
		point.SetStartTimestamp(pcommon.NewTimestampFromTime(begun))
		point.SetTimestamp(pcommon.NewTimestampFromTime(time.Now()))
		point.SetIntValue(1)
		if err := processor.ConsumeMetrics(ctx, metrics); err != nil {
			panic(err)
		}
	}
	processor.Shutdown(ctx)
	for _, metrics := range sink.AllMetrics() {
		metric := metrics.ResourceMetrics().At(0).ScopeMetrics().At(0).Metrics().At(0)
		values = append(values, metric.Sum().DataPoints().At(0).IntValue())
	}
	return values
}

// synctest uses a fake clock, so the sleeps return immediately.
func Test(t *testing.T) {
	for _, pause := range []time.Duration{4 * time.Minute, 10 * time.Minute} {
		synctest.Test(t, func(*testing.T) {
			fmt.Println("seen: an error every", pause, "makes", total(pause))
		})
	}
}
GO
cat > go.mod <<'MOD'
module finding

go 1.25.0

require (
	github.com/open-telemetry/opentelemetry-collector-contrib/processor/deltatocumulativeprocessor v0.165.0
	go.opentelemetry.io/collector/component/componenttest v0.165.0
	go.opentelemetry.io/collector/consumer/consumertest v0.165.0
	go.opentelemetry.io/collector/pdata v1.71.0
	go.opentelemetry.io/collector/processor/processortest v0.165.0
)
MOD
go mod tidy 2> /dev/null
go test -vet=off -v . | grep '^seen: ' | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: an error every 4m0s makes [1 2 3 4]
seen: an error every 10m0s makes [1 1 1 1]
SEEN
