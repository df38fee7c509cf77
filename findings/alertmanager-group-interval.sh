#!/usr/bin/env bash
# Alertmanager 0.35.1 (Go module github.com/prometheus/alertmanager v0.35.1).
#
# Expected: When an alert fires and resolves, the receiver gets one firing and one resolved
# notification. Two clustered Alertmanagers with default settings receive each alert simultaneously.
# The route's `group_interval` is 5 s, which is shorter than the 15 s that the second instance waits
# for the first (`--cluster.peer-timeout`).
#
# Observed: After the alert resolves, the receiver gets another firing notification and another
# resolved notification. The second instance compares its state from before the wait with the
# notifications that the first instance sent during the wait.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
# The module omits the web UI that the binary embeds, so build a copy with an empty index.html.
source=$(go mod download -json github.com/prometheus/alertmanager@v0.35.1 | sed -n 's/^.*"Dir": "\(.*\)".*$/\1/p')
cp -R "$source" source
chmod -R u+w source
mkdir -p source/ui/app/dist
touch source/ui/app/dist/index.html
(cd source && CGO_ENABLED=0 go build -o ../alertmanager ./cmd/alertmanager)

cat > finding.py <<'PY'
import datetime
import http.server
import json
import socket
import subprocess
import sys
import threading
import time
import urllib.request

received = []


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        received.append(json.loads(body)["status"])
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


def free():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
threading.Thread(target=server.serve_forever, daemon=True).start()
route = {"receiver": "hook", "group_by": ["alertname"], "group_wait": "0s", "group_interval": "5s"}
hook = {"url": f"http://127.0.0.1:{server.server_port}/", "send_resolved": True}
with open("config.yml", "w") as f:
    json.dump({"route": route, "receivers": [{"name": "hook", "webhook_configs": [hook]}]}, f)

web, gossip = [free(), free()], [free(), free()]
started = []
try:
    for i in range(2):
        command = [
            "./alertmanager", "--config.file=config.yml", f"--storage.path=data{i}", "--log.level=error",
            f"--web.listen-address=127.0.0.1:{web[i]}", f"--cluster.listen-address=127.0.0.1:{gossip[i]}",
        ]
        started.append(subprocess.Popen(command + [f"--cluster.peer=127.0.0.1:{gossip[0]}"] * i))
    time.sleep(20)

    def send_alert(ends):
        alert = [{"labels": {"alertname": "A"}, "startsAt": begun_at, "endsAt": ends.isoformat()}]
        for port in web:
            url = f"http://127.0.0.1:{port}/api/v2/alerts"
            headers = {"Content-Type": "application/json"}
            urllib.request.urlopen(urllib.request.Request(url, json.dumps(alert).encode(), headers))

    def now():
        return datetime.datetime.now(datetime.timezone.utc)

    begun_at = now().isoformat()
    send_alert(now() + datetime.timedelta(hours=1))
    time.sleep(22)
    send_alert(now())
    time.sleep(40)
finally:
    for process in started:
        process.kill()
print("notifications:", " ".join(received))
sys.exit(received != ["firing", "resolved", "firing", "resolved"])
PY
python3 finding.py
