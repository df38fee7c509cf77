#!/usr/bin/env bash
# Thanos 0.42.5 (Go module github.com/thanos-io/thanos v0.42.5).
#
# Expected: `min_over_time` of a series that is always +Inf is +Inf, and `max_over_time` of a series
# that is always -Inf is -Inf. Thanos returns these results for raw samples.
#
# Observed: In a downsampled block, these extremes are the largest finite numbers, about 1.8e308 and
# -1.8e308. These values were never written.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOTOOLCHAIN=go1.27.2 CGO_ENABLED=0
# Thanos uses replace directives, which apply only in the main module, so build in its directory.
source=$(go mod download -json github.com/thanos-io/thanos@v0.42.5 | sed -n 's/^.*"Dir": "\(.*\)".*$/\1/p')
go -C "$source" build -tags netgo,slicelabels -ldflags '-s -w' -o "$dir/thanos" ./cmd/thanos

cat > finding.py <<'PY'
import glob
import json
import socket
import subprocess
import time
from urllib.parse import urlencode
from urllib.request import Request, urlopen

# A multiple of the block duration, so that all samples are stored in one block.
START = 2000 * 10 * 86400
BUCKET = "--objstore.config={type: FILESYSTEM, config: {directory: bucket}}"
processes = []


def free_address():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return "127.0.0.1:%d" % listener.getsockname()[1]


def wait_for(description, condition):
    for _ in range(240):
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.5)
    raise SystemExit(f"timed out waiting for {description}")


def start(*arguments):
    address = free_address()
    command = ["./thanos", *arguments, f"--http-address={address}"]
    processes.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))
    wait_for(f"thanos {arguments[0]}", lambda: urlopen(f"http://{address}/-/ready"))
    return address


def stop_all():
    while processes:
        process = processes.pop()
        process.terminate()
        process.wait()


def write_samples(address):
    # One sample per minute for 48 hours. Thanos downsamples only blocks of at least 40 hours.
    times = [(START + minute * 60) * 10**9 for minute in range(1, 48 * 60)]
    metrics = [{"name": name, "gauge": {"dataPoints": [{"timeUnixNano": t, "asDouble": value} for t in times]}}
               for name, value in [("high", "Infinity"), ("low", "-Infinity")]]
    body = json.dumps({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).encode()
    urlopen(Request(f"http://{address}/api/v1/otlp", body, {"Content-Type": "application/json"}))


def query(address, text, resolution):
    parameters = {"query": text, "time": START + 40 * 3600, "max_source_resolution": resolution}
    body = json.load(urlopen(f"http://{address}/api/v1/query?{urlencode(parameters)}"))
    return ["%.4g" % float(series["value"][1]) for series in body["data"]["result"]]


try:
    receiver = free_address()
    start("receive", BUCKET, "--tsdb.path=receive", '--label=region="eu"', f"--grpc-address={free_address()}",
          f"--remote-write.address={receiver}", "--tsdb.min-block-duration=10d", "--tsdb.max-block-duration=10d",
          f"--receive.capnproto-address={free_address()}")
    wait_for("the write request", lambda: write_samples(receiver) is None)
    # The receiver uploads its block at shutdown.
    stop_all()
    start("tools", "bucket", "downsample", BUCKET, "--data-dir=downsample")
    wait_for("the downsampled block", lambda: len(glob.glob("bucket/*/meta.json")) == 2)
    stop_all()

    store = free_address()
    start("store", BUCKET, "--data-dir=store", f"--grpc-address={store}")
    querier = start("query", f"--endpoint={store}", f"--grpc-address={free_address()}")
    wait_for("the store endpoint", lambda: query(querier, "high", "0s"))
    for text in ["min_over_time(high[1h])", "max_over_time(low[1h])"]:
        for resolution in ["0s", "5m"]:
            print(f"seen: {text} at {resolution}:", *query(querier, text, resolution))
finally:
    stop_all()
PY
python3 finding.py | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: min_over_time(high[1h]) at 0s: inf
seen: min_over_time(high[1h]) at 5m: 1.798e+308
seen: max_over_time(low[1h]) at 0s: -inf
seen: max_over_time(low[1h]) at 5m: -1.798e+308
SEEN
