#!/usr/bin/env python3
"""Runs one server with millions of active series through its whole life cycle.

Usage: benches/fleet/series.py varve|victoria BINARY VARVE_LOAD [SERIES]

The server has default settings. It receives seven scrapes as fast as it accepts them, with 10% churn
per hour. Varve ships during the fourth scrape and after the sixth, and compacts during the seventh.
The server then runs two queries over all series, and restarts after `kill -9`. Run the servers one
after the other, and compare the Markdown tables.
"""

import json
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from cluster import Node, now_ms

INTERVAL_SECONDS = 60
SCRAPES = 7
QUERIES = ['count({__name__=~".+"})', 'topk(10, count by (__name__) ({__name__=~".+"}))']


class Victoria(Node):
    """A VictoriaMetrics server. It flushes and merges on its own schedule."""

    def __init__(self, binary, root, name):
        super().__init__(binary, root, name)
        self.command = [binary, f"-storageDataPath={self.dir}"]
        self.command += [f"-httpListenAddr=127.0.0.1:{self.port}"]

    def post(self, path):
        """Ignores Varve's requests to ship and compact."""


def query(node, expression, time_ms):
    """Returns the first value of an instant query's result, or its error."""
    parameters = urllib.parse.urlencode({"query": expression, "time": time_ms / 1000})
    url = f"http://127.0.0.1:{node.port}/api/v1/query?{parameters}"
    try:
        with urllib.request.urlopen(url, timeout=600) as response:
            return json.load(response)["data"]["result"][0]["value"][1]
    except urllib.error.HTTPError as error:
        return f"status {error.code}: {error.read().decode()[:300]}"


def measure(node, load_binary, series):
    """Yields the name and the value of each measurement."""
    start_ms = now_ms() - SCRAPES * INTERVAL_SECONDS * 1000

    def write(first, end):
        command = [load_binary, "--url", f"http://127.0.0.1:{node.port}/api/v1/write"]
        flags = {"series": series, "interval": INTERVAL_SECONDS, "churn": 0.1, "start": start_ms}
        for name, value in (flags | {"skip": first, "scrapes": end}).items():
            command += [f"--{name}", str(value)]
        return json.loads(subprocess.check_output(command))

    phases = [
        ("Scrape 1", (0, 1), []),
        ("Scrapes 2 and 3", (1, 3), []),
        ("Scrapes 4 to 6, with a shipment", (3, 6), ["ship"]),
        ("Scrape 7, with a shipment and a compaction", (6, 7), ["ship", "compact?force=true"]),
    ]
    for name, scrapes, operations in phases:
        cpu = node.cpu_seconds()
        with ThreadPoolExecutor() as pool:
            writes = pool.submit(write, *scrapes)
            for operation in operations:
                node.post(f"/api/v1/admin/{operation}")
            result = writes.result()
        assert result["refused"] == 0, result
        yield name, (
            f"{node.cpu_seconds() - cpu:.0f} CPU s; slowest write "
            f"{result['request_seconds_max']:.2f} s, p99 {result['request_seconds_p99']:.2f} s, "
            f"{result['retries']} retries; peak RSS {node.peak_rss() / 1e6:.0f} MB"
        )
    end_ms = start_ms + SCRAPES * INTERVAL_SECONDS * 1000
    for expression in QUERIES:
        start = time.monotonic()
        value = query(node, expression, end_ms)
        yield f"`{expression}`", f"{value}, in {time.monotonic() - start:.1f} s"
    yield "Peak RSS with queries", f"{node.peak_rss() / 1e6:.0f} MB"
    node.kill()
    start = time.monotonic()
    node.start()
    yield "Restart", (
        f"{node.cpu_seconds():.1f} CPU s in {time.monotonic() - start:.0f} s; "
        f"peak RSS {node.peak_rss() / 1e6:.0f} MB"
    )
    yield "Series after the restart", query(node, QUERIES[0], end_ms)


def main():
    kind, binary, load_binary, *rest = sys.argv[1:]
    with tempfile.TemporaryDirectory() as root:
        node = {"varve": Node, "victoria": Victoria}[kind](binary, root, "server")
        node.start()
        try:
            print("| Measurement | Result |\n|---|---|")
            for name, value in measure(node, load_binary, int(rest[0]) if rest else 10_000_000):
                print(f"| {name} | {value} |", flush=True)
        finally:
            node.kill()


if __name__ == "__main__":
    main()
