#!/usr/bin/env python3
"""Measures the bytes per sample that real senders write to Varve with each protocol.

Usage: sender_traffic.py VARVE TOOLS_BIN [SECONDS]

Run it with the Python of `make test-deps`, which has the Prometheus client. TOOLS_BIN must also
contain vmagent. results/sender-traffic.md describes the method.
"""

import collections
import contextlib
import http.client
import http.server
import json
import math
import pathlib
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from prometheus_client.parser import text_string_to_metric_families

INTERVAL = 2
# The tenant of each measurement, and the content encoding that it must have.
ENCODINGS = {
    "prometheus-1.0": "snappy",
    "prometheus-2.0": "snappy",
    "vmagent-snappy": "snappy",
    "vmagent-zstd": "zstd",
    "vmagent-zstd-no-metadata": "zstd",
    "otlp-gzip": "gzip",
    "otlp-zstd": "zstd",
}
JOBS = ["node-exporter", "prometheus", "vmagent", "alertmanager", "varve"]
EXTERNAL_LABELS = {"cluster": "prod-eu-west-1", "prometheus": "monitoring/k8s"}


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


ADDRESSES = {name: free_address() for name in [*JOBS, "collector", "grpc", "proxy"]}
totals = collections.defaultdict(collections.Counter)
totals_lock = threading.Lock()


class CountingProxy(http.server.BaseHTTPRequestHandler):
    """Forwards writes to Varve, and counts their bytes by tenant."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        tenant = self.path.split("/")[2]
        body = self.rfile.read(int(self.headers["Content-Length"]))
        with contextlib.closing(http.client.HTTPConnection(ADDRESSES["varve"], timeout=30)) as varve:
            varve.request("POST", self.path, body, dict(self.headers))
            response = varve.getresponse()
            content = response.read()
        failed = response.status >= 300 or self.headers["Content-Encoding"] != ENCODINGS[tenant]
        size = len(self.raw_requestline) + len(str(self.headers)) + len(body)
        with totals_lock:
            totals[tenant].update(requests=1, bytes=size, failed=int(failed))
        self.send_response_only(response.status)
        for header in response.getheaders():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(content)


def target_labels(job):
    """Returns the labels that a ServiceMonitor adds."""
    pod = f"{job}-7d9f8b6c5d-x2k4q"
    return dict(namespace="monitoring", service=job, container=job, pod=pod, endpoint="metrics")


def scrape(job):
    with urllib.request.urlopen(f"http://{ADDRESSES[job]}/metrics", timeout=10) as response:
        return list(text_string_to_metric_families(response.read().decode()))


def attributes(labels):
    return [{"key": key, "value": {"stringValue": value}} for key, value in labels.items()]


def otlp_metric(family, times):
    """Converts a scraped metric family to the OTLP metric of the same type."""
    points = {}
    for name, labels, value, *_ in family.samples:
        value = value if math.isfinite(value) else "NaN"
        bound = labels.pop({"histogram": "le", "summary": "quantile"}.get(family.type), None)
        point = points.setdefault(str(labels), {"attributes": attributes(labels), **times})
        if family.type not in ("histogram", "summary"):
            point["asDouble"] = value
        elif bound is None:
            point.update({"sum": value} if name.endswith("_sum") else {"count": int(value)})
        elif family.type == "summary":
            point.setdefault("quantileValues", []).append({"quantile": float(bound), "value": value})
        else:
            counts = point.setdefault("bucketCounts", [])
            counts.append(int(value) - sum(counts))
            point.setdefault("explicitBounds", []).extend([] if bound == "+Inf" else [float(bound)])
    kind, fields = {
        "counter": ("sum", {"aggregationTemporality": 2, "isMonotonic": True}),
        "histogram": ("histogram", {"aggregationTemporality": 2}),
        "summary": ("summary", {}),
    }.get(family.type, ("gauge", {}))
    data = {"dataPoints": list(points.values()), **fields}
    return {"name": family.name, "description": family.documentation, kind: data}


def send_to_collector(job, start_ns):
    times = {"startTimeUnixNano": start_ns, "timeUnixNano": time.time_ns() // 10**6 * 10**6}
    metrics = [otlp_metric(family, times) for family in scrape(job) if family.samples]
    labels = {"service.name": job, "service.instance.id": ADDRESSES[job]}
    resource = {"attributes": attributes(labels | target_labels(job) | EXTERNAL_LABELS)}
    body = {"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": metrics}]}]}
    url, headers = f"http://{ADDRESSES['collector']}/v1/metrics", {"Content-Type": "application/json"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    urllib.request.urlopen(request, timeout=10).close()


def write_configs(directory):
    """Writes the configuration files, and returns the remote write flags of vmagent."""
    base = f"http://{ADDRESSES['proxy']}/tenant"
    jobs = [
        {"job_name": j, "static_configs": [{"targets": [ADDRESSES[j]], "labels": target_labels(j)}]}
        for j in JOBS
    ]
    settings = {"scrape_interval": f"{INTERVAL}s", "external_labels": EXTERNAL_LABELS}
    scraping = {"global": settings, "scrape_configs": jobs}
    messages = {"1.0": "prometheus.WriteRequest", "2.0": "io.prometheus.write.v2.Request"}
    writes = [
        {"url": f"{base}/prometheus-{version}/api/v1/write", "protobuf_message": message}
        for version, message in messages.items()
    ]
    exporters = {
        f"otlp_http/{name}": {"endpoint": f"{base}/otlp-{name}", "compression": name}
        for name in ["gzip", "zstd"]
    }
    pipeline = {"receivers": ["otlp"], "processors": ["batch"], "exporters": list(exporters)}
    files = {
        "vmagent": scraping,
        "prometheus": scraping | {"remote_write": writes},
        "alertmanager": {"route": {"receiver": "none"}, "receivers": [{"name": "none"}]},
        "collector": {
            "receivers": {"otlp": {"protocols": {"http": {"endpoint": ADDRESSES["collector"]}}}},
            "processors": {"batch": {"timeout": "1s"}},
            "exporters": exporters,
            "service": {"pipelines": {"metrics": pipeline}, "telemetry": {"metrics": {"level": "none"}}},
        },
    }
    for name, content in files.items():
        (directory / f"{name}.yml").write_text(json.dumps(content))
    urls = [f"-remoteWrite.url={base}/{t}/api/v1/write" for t in ENCODINGS if t.startswith("vmagent")]
    return urls + [
        "-remoteWrite.forcePromProto=true,false,false",
        "-remoteWrite.disableMetadata=false,false,true",
    ]


@contextlib.contextmanager
def running(directory, name, path, *command):
    """Runs a program, whose `path` responds once it is ready."""
    log = directory / f"{name}.log"
    with log.open("w") as output, subprocess.Popen(
        command, cwd=directory, stdout=output, stderr=output
    ) as process:
        try:
            for _ in range(300):
                with contextlib.suppress(OSError):
                    with contextlib.closing(http.client.HTTPConnection(ADDRESSES[name], timeout=5)) as to:
                        to.request("GET", path)
                        if to.getresponse().status < 500:
                            break
                time.sleep(0.1)
            else:
                sys.exit(f"failed to start {name}:\n{log.read_text()}")
            yield
        finally:
            process.terminate()


def measure(varve, tools, seconds, directory):
    """Runs all programs, and returns the samples that Varve has accepted for each tenant."""
    vmagent_flags = write_configs(directory)

    def listen(job):
        return f"--web.listen-address={ADDRESSES[job]}"

    commands = {
        "node-exporter": [tools / "prometheus-node-exporter", listen("node-exporter")],
        "alertmanager": [tools / "prometheus-alertmanager", listen("alertmanager"), "--storage.path=am",
                         "--config.file=alertmanager.yml", "--cluster.listen-address="],
        "collector": [tools / "collector", "--config=collector.yml"],
        "prometheus": [tools / "prometheus-3", listen("prometheus"), "--config.file=prometheus.yml",
                       "--enable-feature=metadata-wal-records"],
        "vmagent": [tools / "vmagent", f"-httpListenAddr={ADDRESSES['vmagent']}",
                    "-promscrape.config=vmagent.yml", *vmagent_flags],
    }
    flags = ["--http-listen", ADDRESSES["varve"], "--grpc-listen", ADDRESSES["grpc"]]
    with running(directory, "varve", "/-/ready", varve, "run", "--data-dir", "varve", *flags):
        with contextlib.ExitStack() as senders:
            for name, command in commands.items():
                senders.enter_context(running(directory, name, "/metrics", *command))
            start_ns = time.time_ns()
            for scrapes in range(1, seconds // INTERVAL + 1):
                for job in JOBS:
                    send_to_collector(job, start_ns)
                time.sleep(max(0, start_ns / 1e9 + scrapes * INTERVAL - time.time()))
        samples = (sample for family in scrape("varve") for sample in family.samples)
        name = "varve_tenant_accepted_samples_total"
        return {sample.labels["tenant"]: int(sample.value) for sample in samples if sample.name == name}


def main(varve, tools, seconds="70"):
    host, port = ADDRESSES["proxy"].split(":")
    proxy = http.server.ThreadingHTTPServer((host, int(port)), CountingProxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as directory:
        paths = [pathlib.Path(path).resolve() for path in (varve, tools)]
        accepted = measure(*paths, int(seconds), pathlib.Path(directory))
    print("| Sender and protocol | Requests | Samples | Bytes | Bytes per sample |\n|---|--:|--:|--:|--:|")
    for tenant in ENCODINGS:
        total, samples = totals[tenant], accepted.get(tenant, 0)
        if total["failed"] or not samples:
            sys.exit(f"{tenant}: {total['failed']} failed request(s), {samples} samples")
        size = total["bytes"]
        print(f"| {tenant} | {total['requests']} | {samples:,} | {size:,} | {size / samples:.1f} |")


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    main(*sys.argv[1:])
