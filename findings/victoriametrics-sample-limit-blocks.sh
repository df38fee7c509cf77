#!/usr/bin/env bash
# VictoriaMetrics 1.154.1 (Go module github.com/VictoriaMetrics/VictoriaMetrics v1.154.1).
#
# Expected: If an export exceeds `-search.maxSamplesPerQuery`, a shorter time range helps. The error
# message recommends it.
#
# Observed: The limit counts all samples of each storage block that the range touches, and a block
# holds up to 8,192 samples of a series. With a limit of 1,000, an export of a single sample is
# rejected. The same request with `reduce_mem_usage=1` returns that sample.
#
#   one second: 400, recommends a shorter range
#   one second with reduce_mem_usage=1: 200, 1 sample
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOTOOLCHAIN=go1.27.2 CGO_ENABLED=0
module=github.com/VictoriaMetrics/VictoriaMetrics
go mod init finding 2>/dev/null
go get "$module@v1.154.1" 2>/dev/null
go build -mod=mod -ldflags '-s -w' -o . "$module/app/victoria-metrics"

python3 - <<'PY' | tee output
import json
import socket
import subprocess
import time
from urllib.error import HTTPError
from urllib.request import urlopen

with socket.socket() as listener:
    listener.bind(("127.0.0.1", 0))
    address = "127.0.0.1:%d" % listener.getsockname()[1]
flags = [f"-httpListenAddr={address}", "-search.maxSamplesPerQuery=1000", "-retentionPeriod=100y"]
server = subprocess.Popen(["./victoria-metrics", *flags], stderr=subprocess.DEVNULL)
try:
    # One day of one series, with a sample every 30 seconds.
    start = 1_790_000_000
    times = [(start + 30 * scrape) * 1000 for scrape in range(2880)]
    line = json.dumps({"metric": {"__name__": "m"}, "values": [1] * len(times), "timestamps": times})
    for _ in range(120):
        try:
            urlopen(f"http://{address}/api/v1/import", line.encode())
            break
        except OSError:
            time.sleep(0.5)
    urlopen(f"http://{address}/internal/force_flush")

    url = f"http://{address}/api/v1/export?match[]=m&start={start + 300}&end={start + 301}"
    try:
        print("one second:", urlopen(url).status)
    except HTTPError as error:
        advice = "recommends a shorter range" if b"reduce time range" in error.read() else "no advice"
        print(f"one second: {error.status}, {advice}")
    response = urlopen(url + "&reduce_mem_usage=1")
    samples = sum(len(json.loads(line)["values"]) for line in response)
    print(f"one second with reduce_mem_usage=1: {response.status}, {samples} sample")
finally:
    server.terminate()
    server.wait()
PY
diff output - <<'SEEN'
one second: 400, recommends a shorter range
one second with reduce_mem_usage=1: 200, 1 sample
SEEN
