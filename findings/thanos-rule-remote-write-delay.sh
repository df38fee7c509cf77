#!/usr/bin/env bash
# Thanos 0.42.4 (Go module github.com/thanos-io/thanos v0.42.4).
#
# Expected: `thanos rule` with `--remote-write.config` sends the results of a rule that runs every
# second within a few seconds, as Prometheus does. It sends all remaining results when it exits
# after SIGTERM.
#
# Observed: It writes every 15 seconds. Results since the last write are sent neither at shutdown
# nor after a restart with the same data directory. The remote write queue is not notified of new
# results and polls for them every 15 seconds.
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
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/prometheus/storage/remote"
)

func main() {
	var mutex sync.Mutex
	var evaluated []time.Time
	var writes []time.Time
	written := map[int64]bool{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mutex.Lock()
		defer mutex.Unlock()
		if r.URL.Path != "/api/v1/write" {
			evaluated = append(evaluated, time.Now())
			w.Header().Set("Content-Type", "application/json")
			now := float64(time.Now().UnixMilli()) / 1000
			fmt.Fprintf(w, `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[%.3f,"1"]}]}}`, now)
			return
		}
		request, err := remote.DecodeWriteRequest(r.Body)
		if err != nil {
			panic(err)
		}
		writes = append(writes, time.Now())
		for _, series := range request.Timeseries {
			for _, sample := range series.Samples {
				written[sample.Timestamp] = true
			}
		}
	}))
	rules := `groups: [{name: g, interval: 1s, rules: [{record: x, expr: up}]}]`
	if err := os.WriteFile("rules.yml", []byte(rules), 0o644); err != nil {
		panic(err)
	}
	run := func(seconds time.Duration) {
		ruler := exec.Command("./thanos", "rule", "--data-dir=data", "--rule-file=rules.yml", "--query="+server.URL,
			`--label=r="a"`, "--http-address=127.0.0.1:0", "--grpc-address=127.0.0.1:0",
			`--remote-write.config={remote_write: [{url: "`+server.URL+`/api/v1/write", queue_config: {batch_send_deadline: 100ms}}]}`)
		if err := ruler.Start(); err != nil {
			panic(err)
		}
		time.Sleep(seconds * time.Second)
		ruler.Process.Signal(syscall.SIGTERM)
		ruler.Wait()
	}
	run(40)
	pause := writes[1].Sub(writes[0]).Round(time.Second)
	before := len(evaluated)
	run(20)
	stored := 0
	for at := range written {
		if at <= evaluated[before-1].UnixMilli() {
			stored++
		}
	}
	fmt.Println("seen: time between two writes:", pause)
	fmt.Println("seen: at least 5 results of the first run are missing:", before-stored >= 5)
}
GO
mkdir ../run
CGO_ENABLED=0 go build -tags netgo,slicelabels -o ../run/ ./cmd/thanos ./finding
cd ../run
./finding | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: time between two writes: 15s
seen: at least 5 results of the first run are missing: true
SEEN
