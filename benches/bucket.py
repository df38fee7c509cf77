#!/usr/bin/env python3
"""Compares the memory usage and the tail latency of history queries of two builds of Varve.

Usage: benches/bucket.py BASELINE_BINARY|- NEW_BINARY

The first build writes one day of 20,000 series, whose pods are replaced at noon. The history is 90
copies of that day's block. Each build queries it on SeaweedFS, so `weed` must be in PATH. The
output is a Markdown table.
"""

import asyncio
import contextlib
import json
import pathlib
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

from blocks import copy_block, rebuild_catalog
from comparison import builds, print_comparison
from consensus import Node, free_port, now_ms, scrape, spawn

DAYS, SERIES = 90, 20_000
HOUR_MS, DAY_MS = 3_600_000, 86_400_000
TODAY_MS = now_ms() // DAY_MS * DAY_MS
BUCKET_LATENCY = 0.03
# One metric of a pod and its successors, which matches in every block.
ONE_POD = 'metric_7{pod=~".*-7"}'


class Proxy:
    """An HTTP proxy that delays requests, and never responds to a fraction of the GET requests."""

    def __init__(self, target_port):
        self.target_port, self.port = target_port, free_port()
        self.latency, self.hanging, self.requests = 0, 0, 0
        self.random = random.Random(1)
        spawn(asyncio.run, self.serve())

    async def serve(self):
        await (await asyncio.start_server(self.connect, "127.0.0.1", self.port)).serve_forever()

    async def connect(self, from_client, to_client):
        from_server, to_server = await asyncio.open_connection("127.0.0.1", self.target_port)
        await asyncio.gather(self.copy(from_client, to_server), self.copy(from_server, to_client))

    async def copy(self, source, sink):
        with contextlib.suppress(OSError), contextlib.closing(sink):
            while chunk := await source.read(1 << 20):
                # The client does not pipeline, so each request begins a chunk.
                if chunk.startswith(b"GET /"):
                    self.requests += 1
                    if self.random.random() < self.hanging:
                        continue
                    await asyncio.sleep(self.latency)
                sink.write(chunk)
                await sink.drain()


def put(port, key, body=b""):
    headers = {"Content-Type": "application/octet-stream"}
    url = f"http://127.0.0.1:{port}/bench/{key}"
    urllib.request.urlopen(urllib.request.Request(url, body, headers, method="PUT")).close()


@contextlib.contextmanager
def seaweedfs(root):
    """Starts an S3 server with the bucket `bench`, and yields its port."""
    port = free_port()
    command = ["weed", "server", "-s3", "-ip=127.0.0.1", f"-dir={root}", f"-s3.port={port}"]
    command += ["-s3.iam=false", "-s3.port.iceberg=0", "-master.telemetry=false"]
    command += ["-master.volumeSizeLimitMB=512"]
    for name in "master.port", "volume.port", "filer.port":
        command += [f"-{name}={free_port()}", f"-{name}.grpc={free_port()}"]
    server = subprocess.Popen(command + [f"-s3.port.grpc={free_port()}"], stderr=subprocess.DEVNULL)
    try:
        for _ in range(600):
            with contextlib.suppress(OSError):
                put(port, "")
                put(port, "ready", b"ready")
                break
            time.sleep(0.1)
        yield port
    finally:
        server.kill()
        server.wait()


def node_on_s3(binary, root, name, port):
    """Returns a single node with its own data directory and its own prefix in the bucket."""
    node = Node(binary, root, name, 0)
    options = {"aws_endpoint": f"http://127.0.0.1:{port}", "allow_http": "true"}
    options |= {"aws_region": "us-east-1", "aws_access_key_id": "a", "aws_secret_access_key": "b"}
    # The reader cache has its default size for a machine with 8 GiB of memory.
    config = {
        "bucket": {"client": {"options": options}},
        "querier": {"results_cache_size": 0},
        # The warm-up would load these small blocks completely before the first query.
        "server": {"warm_up_timeout": 0},
        "store_gateway": {"reader_cache_size": 256 << 20},
    }
    with open(f"{root}/{name}.yaml", "w") as file:
        json.dump(config, file)
    node.command[node.command.index("--bucket-url") + 1] = f"s3://bench/{name}"
    return node


def write_day(binary, root):
    """Writes and compacts one day, and returns the directory of its raw block."""
    node, body = Node(binary, root, "writer", 0), scrape(SERIES)
    node.start()
    try:
        for hour in range(1, 24, 2):
            pod_prefix = b"old-" if hour < 12 else b"new-"
            ms = TODAY_MS - 2 * DAY_MS + hour * HOUR_MS
            node.write("t", body(ms).replace(b"pod-", pod_prefix))
        for action in "ship", "compact?force=true":
            url = f"http://127.0.0.1:{node.port}/api/v1/admin/{action}"
            urllib.request.urlopen(url, b"", timeout=600).close()
    finally:
        node.kill()
    for path in pathlib.Path(root, "bucket/t/blocks").glob("*/block.json"):
        meta = json.loads(path.read_text())
        if meta["range"]["end"] - meta["range"]["start"] == DAY_MS and meta["resolution"] == 0:
            return path.parent


def write_history(binary, root):
    """Copies one daily block to each day, and returns the files of the blocks and their catalog."""
    block, history = write_day(binary, root), pathlib.Path(root, "history")
    copy_block(block, history / "t", DAYS)
    rebuild_catalog(binary, history)
    return [path for path in (history / "t").rglob("*") if path.is_file()]


@contextlib.contextmanager
def cold(node):
    """Runs the node with empty caches."""
    shutil.rmtree(f"{node.dir}/data/cache", ignore_errors=True)
    node.start()
    try:
        yield
    finally:
        node.kill()


def query(node, selector, days):
    """Runs a query over the last `days` days, and returns its latency and its CPU time."""
    text = urllib.parse.quote(f"sum(count_over_time({selector}[{days}d]))")
    url = f"http://127.0.0.1:{node.port}/api/v1/query?query={text}&time={TODAY_MS // 1000 - 86400}"
    start, cpu = time.monotonic(), node.cpu_seconds()
    request = urllib.request.Request(url, headers={"X-Scope-OrgID": "t"})
    response = json.load(urllib.request.urlopen(request))
    assert bool(response["data"]["result"]) == (selector == ONE_POD), response
    return time.monotonic() - start, node.cpu_seconds() - cpu


def memory(node):
    with cold(node):
        query(node, ONE_POD, DAYS)
        query(node, "metric_1_missing", DAYS)
        status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
        peak_mb = int(status.split("VmHWM:")[1].split()[0]) / 1000
        seconds = [query(node, ONE_POD, DAYS)[1] for _ in range(10)]
    return {
        "Peak RSS after two queries over 90 days (MB)": peak_mb,
        "Median CPU time of ten identical warm queries (s)": statistics.median(seconds),
        "Highest CPU time of these queries, relative to the median": max(seconds)
        / statistics.median(seconds),
    }


def cold_queries(node, proxy, hanging, count):
    """Returns the sorted latencies of `count` cold queries, and their mean number of requests."""
    latencies, requests = [], 0
    for _ in range(count):
        with cold(node):
            proxy.latency, proxy.hanging, proxy.requests = BUCKET_LATENCY, hanging, 0
            latencies.append(query(node, ONE_POD, 30)[0])
            assert proxy.requests, "the query did not read from the bucket, so it was not cold"
            requests += proxy.requests
            proxy.latency, proxy.hanging = 0, 0
    return sorted(latencies), requests / count


def tail(node, proxy, count=100):
    healthy, healthy_requests = cold_queries(node, proxy, 0, 3)
    latencies, requests = cold_queries(node, proxy, 0.01, count)
    return {
        "Median latency of a cold 30-day query (s)": healthy[1],
        "GET requests of a cold 30-day query": healthy_requests,
        "With 1% of GETs hanging: median (s)": statistics.median(latencies),
        "With 1% of GETs hanging: p99 (s)": latencies[-1 - count // 100],
        "With 1% of GETs hanging: requests per query": requests,
    }


def main(baseline, new):
    binaries = builds(baseline, new)
    with tempfile.TemporaryDirectory() as root, seaweedfs(root) as port:
        files, proxy, results = write_history(binaries[0], root), Proxy(port), []
        for n, binary in enumerate(binaries):
            for path in files:
                put(port, f"build-{n}/{path.relative_to(f'{root}/history')}", path.read_bytes())
            node = node_on_s3(binary, root, f"build-{n}", proxy.port)
            results.append(memory(node) | tail(node, proxy))
    print_comparison(results)


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) == 3 else sys.exit(__doc__)
