#!/usr/bin/env bash
# Thanos 0.42.5 (Go module github.com/thanos-io/thanos v0.42.5).
#
# Expected: `min_over_time` and `max_over_time` ignore native histograms and return the results for
# the selected float series. Thanos returns these results for raw samples.
#
# Observed: With `max_source_resolution=5m`, the store gateway fails the whole Series request if a
# selected series is a downsampled native histogram. The error is "aggregate min does not exist" or
# "aggregate max does not exist". The querier returns status 422. If partial responses are enabled,
# the querier returns a warning and drops the float series too.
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
from urllib.error import HTTPError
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
    floats, histograms = [], []
    for count in range(1, 48 * 60):
        at = {"timeUnixNano": (START + count * 60) * 10**9}
        floats.append({**at, "asDouble": 7})
        histograms.append({**at, "count": count, "sum": 1.5 * count, "positive": {"bucketCounts": [count]}})
    metrics = [
        {"name": "f", "gauge": {"dataPoints": floats}},
        {"name": "h", "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": histograms}},
    ]
    body = json.dumps({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).encode()
    urlopen(Request(f"http://{address}/api/v1/otlp", body, {"Content-Type": "application/json"}))


def query(address, text, resolution, partial):
    parameters = {"query": text, "time": START + 40 * 3600, "max_source_resolution": resolution, "partial_response": partial}
    try:
        response = urlopen(f"http://{address}/api/v1/query?{urlencode(parameters)}")
    except HTTPError as error:
        response = error
    body = json.load(response)
    if "error" in body:
        return f"{response.status} error: {body['error'].split(': ')[-1]}"
    values = [series["value"][1] for series in body["data"]["result"]]
    warnings = "".join(f" warning: {text.split(': ')[-1]}" for text in body.get("warnings", []))
    return f"{response.status} [{', '.join(values)}]{warnings}"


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
    wait_for("the store endpoint", lambda: query(querier, "f", "0s", "false") == "200 [7]")
    for text, resolution, partial in [
        ("min_over_time(f[1d])", "5m", "false"),
        ("min_over_time(h[1d])", "0s", "false"),
        ("min_over_time(h[1d])", "5m", "false"),
        ("max_over_time(h[1d])", "0s", "false"),
        ("max_over_time(h[1d])", "5m", "false"),
        ('min_over_time({__name__=~"f|h"}[1d])', "0s", "false"),
        ('min_over_time({__name__=~"f|h"}[1d])', "5m", "false"),
        ('min_over_time({__name__=~"f|h"}[1d])', "5m", "true"),
    ]:
        print(f"seen: {text} at {resolution}, partial={partial}: {query(querier, text, resolution, partial)}")
finally:
    stop_all()
PY
python3 finding.py | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: min_over_time(f[1d]) at 5m, partial=false: 200 [7]
seen: min_over_time(h[1d]) at 0s, partial=false: 200 []
seen: min_over_time(h[1d]) at 5m, partial=false: 422 error: aggregate min does not exist
seen: max_over_time(h[1d]) at 0s, partial=false: 200 []
seen: max_over_time(h[1d]) at 5m, partial=false: 422 error: aggregate max does not exist
seen: min_over_time({__name__=~"f|h"}[1d]) at 0s, partial=false: 200 [7]
seen: min_over_time({__name__=~"f|h"}[1d]) at 5m, partial=false: 422 error: aggregate min does not exist
seen: min_over_time({__name__=~"f|h"}[1d]) at 5m, partial=true: 200 [] warning: aggregate min does not exist
SEEN
