#!/usr/bin/env bash
# Prometheus 3.17.0 (Go module github.com/prometheus/prometheus v0.317.0).
#
# Expected: Remote write retries after status 503, so an outage of 75 seconds loses no sample.
#
# Observed: If the outage begins while Prometheus changes its number of shards, the queued samples are
# discarded after `--storage.remote.flush-deadline` (1 minute), although the WAL still has them. A
# server with `max_shards: 1` loses nothing in the same outage.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
go mod init finding 2> /dev/null
# Not every module proxy serves the untagged commit that Prometheus requires.
go mod edit -require github.com/prometheus/prometheus@v0.317.0 \
  -replace github.com/prometheus/client_golang/exp=github.com/prometheus/client_golang/exp@v0.0.0-20261026045710-70c0a469a56a
CGO_ENABLED=0 go build -mod=mod -tags remove_all_sd github.com/prometheus/prometheus/cmd/prometheus

cat > finding.py <<'PY'
import http.server, json, pathlib, re, subprocess, threading, time, urllib.request

state = {"status": 204, "delay": 2}

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write("".join(f'm{{n="{n}"}} 1\n' for n in range(500)).encode())

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(state["delay"])
        self.send_response(state["status"])
        self.end_headers()

    def log_message(self, *_):
        pass

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
address = f"127.0.0.1:{server.server_port}"

def start(shards):
    queue = {"max_shards": shards, "max_samples_per_send": 500}
    pathlib.Path(f"{shards}.yml").write_text(json.dumps({
        "scrape_configs": [{"job_name": "m", "scrape_interval": "1s", "static_configs": [{"targets": [address]}]}],
        "remote_write": [{"url": f"http://{address}/write", "queue_config": queue}],
    }))
    flags = [f"--config.file={shards}.yml", f"--storage.tsdb.path={shards}", "--web.listen-address=127.0.0.1:0"]
    return subprocess.Popen(["./prometheus", *flags], stderr=open(f"{shards}.log", "w"))

def log(shards):
    return pathlib.Path(f"{shards}.log").read_text()

def failed_samples(shards):
    port = re.search(r'"Listening on".*127\.0\.0\.1:(\d+)', log(shards))[1]
    metrics = urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read().decode()
    return float(re.search(r"^prometheus_remote_storage_samples_failed_total.* (\S+)$", metrics, re.M)[1])

processes = [start(1), start(50)]
try:
    deadline = time.time() + 180
    while "Remote storage resharding" not in log(50):
        assert time.time() < deadline, "Prometheus has not changed its number of shards"
        time.sleep(0.1)
    state.update(status=503, delay=0)
    time.sleep(75)
    state.update(status=204)
    time.sleep(10)
    for shards in (1, 50):
        print(f"seen: max_shards {shards} loses samples:", failed_samples(shards) > 0)
finally:
    for process in processes:
        process.kill()
PY
python3 finding.py | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
seen: max_shards 1 loses samples: False
seen: max_shards 50 loses samples: True
SEEN
