#!/usr/bin/env bash
# opentelemetry-exporter-prometheus-remote-write 0.66b1 (PyPI), with the OpenTelemetry SDK.
#
# Expected: A histogram is sent as NAME_bucket series with cumulative counts for each `le`, so that
# histogram_quantile() works.
#
# Observed: The bucket series are named NAME, without `_bucket`. Their counts are not cumulative,
# even for `+Inf`. The bucket with the bound 0, which is the SDK's first default boundary, has no
# `le` label.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/env"
"$dir/env/bin/pip" install --quiet --disable-pip-version-check \
  opentelemetry-exporter-prometheus-remote-write==0.66b1 opentelemetry-sdk==1.46.2 python-snappy==0.7.3
cat > "$dir/run.py" <<'PY'
import http.server, threading
import snappy
from opentelemetry.exporter.prometheus_remote_write import PrometheusRemoteWriteMetricsExporter
from opentelemetry.exporter.prometheus_remote_write.gen.remote_pb2 import WriteRequest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader

seen = []

class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        seen.append(WriteRequest.FromString(snappy.decompress(body)))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass

server = http.server.HTTPServer(("127.0.0.1", 0), Receiver)
threading.Thread(target=server.serve_forever, daemon=True).start()
exporter = PrometheusRemoteWriteMetricsExporter(f"http://127.0.0.1:{server.server_port}/", resources_as_labels=False)
provider = MeterProvider([PeriodicExportingMetricReader(exporter, 3_600_000)])
size = provider.get_meter("m").create_histogram("size", explicit_bucket_boundaries_advisory=[0, 5, 10])
for value in [0, 3, 4, 7, 20]:
    size.record(value)
provider.shutdown()
for series in seen[0].timeseries:
    labels = {label.name: label.value for label in series.labels}
    print(labels.pop("__name__"), labels, series.samples[0].value)
PY
"$dir/env/bin/python" "$dir/run.py" | tee "$dir/seen"
diff "$dir/seen" - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
size {} 1.0
size {'le': '5'} 2.0
size {'le': '10'} 1.0
size {'le': '+Inf'} 1.0
size_sum {} 34.0
size_count {} 5.0
SEEN
