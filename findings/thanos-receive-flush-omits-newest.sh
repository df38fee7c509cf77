#!/usr/bin/env bash
# Thanos 0.42.5 (Go module github.com/thanos-io/thanos v0.42.5).
#
# Expected: Thanos Receive uploads all acknowledged samples when it stops, so that its disk can be
# removed.
#
# Observed: The uploaded block ends one millisecond too early. It lacks every sample that has the
# tenant's newest timestamp, which is a whole scrape of one target. The receiver exits with status 0.
#
#   acknowledged 15, uploaded 10, exit status 0
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOTOOLCHAIN=go1.27.2 CGO_ENABLED=0
# Thanos uses replace directives, which apply only in the main module, so build in its directory.
source=$(go mod download -json github.com/thanos-io/thanos@v0.42.5 | sed -n 's/^.*"Dir": "\(.*\)".*$/\1/p')
go -C "$source" build -tags netgo,slicelabels -ldflags '-s -w' -o "$dir/thanos" ./cmd/thanos

python3 - <<'PY' | tee output
import glob
import json
import socket
import subprocess
import time
from urllib.request import Request, urlopen

with socket.socket() as listener:
    listener.bind(("127.0.0.1", 0))
    address = "127.0.0.1:%d" % listener.getsockname()[1]
unused = [f"--{flag}=127.0.0.1:0" for flag in ("http-address", "grpc-address", "receive.capnproto-address")]
receiver = subprocess.Popen(
    ["./thanos", "receive", "--objstore.config={type: FILESYSTEM, config: {directory: bucket}}",
     '--label=region="eu"', f"--remote-write.address={address}", *unused], stderr=subprocess.DEVNULL)

# Three scrapes of five series.
points = [{"timeUnixNano": (1_790_000_000 + 30 * scrape) * 10**9, "asDouble": 1} for scrape in range(3)]
metrics = [{"name": name, "gauge": {"dataPoints": points}} for name in "abcde"]
body = json.dumps({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).encode()
acknowledged = 0
for _ in range(120):
    try:
        urlopen(Request(f"http://{address}/api/v1/otlp", body, {"Content-Type": "application/json"}))
        acknowledged = len(points) * len(metrics)
        break
    except OSError:
        time.sleep(0.5)
receiver.terminate()
status = receiver.wait()
uploaded = sum(json.load(open(path))["stats"]["numSamples"] for path in glob.glob("bucket/*/meta.json"))
print(f"acknowledged {acknowledged}, uploaded {uploaded}, exit status {status}")
PY
grep -qx 'acknowledged 15, uploaded 10, exit status 0' output
