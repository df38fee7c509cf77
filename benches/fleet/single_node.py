#!/usr/bin/env python3
"""Measures one process with many tenants, with many blocks, with a dashboard, or in a container.

Usage: benches/fleet/single_node.py tenants|large-bucket|dashboard|containers BINARY VARVE_LOAD

`dashboard` needs the browser that `make test-deps` installs. `containers` creates a memory cgroup,
so it needs root. The output is a Markdown table.
"""

import collections
import contextlib
import json
import os
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from cluster import Node, cluster, cpu_during, now_ms, print_comparison, scrape
from cluster import copy_block, rebuild_catalog

BENCHES = pathlib.Path(__file__).resolve().parent.parent
SHIP = "/api/v1/admin/ship"
HOUR_MS = 3_600_000
# A compactor would merge the blocks during the measurement.
WITHOUT_COMPACTOR = "distributor,ingester,querier,store-gateway"


def send(load, node, **options):
    """Runs `varve-load` with the given options, and returns its summary."""
    flags = [f"--{name}={value}" for name, value in options.items()]
    url = f"--url=http://127.0.0.1:{node.port}/api/v1/write"
    return json.loads(subprocess.check_output([load, url, *flags]))


def tenants(binary, _load):
    """Ships the first block of 200 tenants, each with 100 series of ten samples."""
    count, body, start = 200, scrape(100), now_ms() // HOUR_MS * HOUR_MS
    with cluster(binary, 1) as (node,):
        for ms in range(start + 1, start + 11):
            for tenant in range(count):
                node.write(f"t{tenant}", body(ms))
        (cpu,), seconds = cpu_during([node], lambda: node.post(SHIP))
    return {
        f"Time to ship {count} tenants (s)": seconds,
        "CPU time per tenant (ms)": cpu * 1000 / count,
    }


def large_bucket(binary, _load):
    """Starts and ships with an empty bucket, and with 1,000 blocks for each of 100 tenants."""

    def measure(node, name):
        start = time.monotonic()
        node.start()
        seconds, rss = time.monotonic() - start, node.peak_rss()
        try:
            node.write("t0", scrape(10)(now_ms()))
            before = node.metric("varve_bucket_operations_total")
            node.post(SHIP)
            requests = node.metric("varve_bucket_operations_total") - before
        finally:
            node.kill()
        return {
            f"Time until ready, {name} (s)": seconds,
            f"RSS when ready, {name} (MB)": rss / 1e6,
            f"Bucket requests to ship a block after the start, {name}": requests,
        }

    with tempfile.TemporaryDirectory() as empty, tempfile.TemporaryDirectory() as full:
        results = measure(Node(binary, empty, "node", roles=WITHOUT_COMPACTOR), "empty bucket")
        (block,) = pathlib.Path(empty).glob("bucket/t0/blocks/*")
        for tenant in range(100):
            copy_block(block, pathlib.Path(full, f"bucket/t{tenant}"), 1000)
        output = rebuild_catalog(binary, f"{full}/bucket")
        assert output.count("lists 1000 blocks") == 100, output
        os.sync()
        node = Node(binary, full, "node", roles=WITHOUT_COMPACTOR)
        return results | measure(node, "100,000 blocks")


def refresh(node, end, headers):
    """Runs the range queries of `varve-cost queries` over 24 hours, and yields the responses."""
    source = (BENCHES / "src/cost/dashboards.rs").read_text().partition("#[cfg(test)]")[0]
    source = re.sub(r"\\\n\s*", "", source)  # Join the lines of continued string literals.
    panels = re.findall(r'range\(\s*\d+,\s*(\d+),\s*(".*")', source)
    assert len(panels) == 35, f"found {len(panels)} range queries instead of 35"
    for step, literal in panels:
        last = end - end % int(step)
        params = {"query": json.loads(literal), "start": last - 86400, "end": last, "step": step}
        url = f"http://127.0.0.1:{node.port}/api/v1/query_range?{urllib.parse.urlencode(params)}"
        request = urllib.request.Request(url, headers=headers)
        with urllib.request.urlopen(request, timeout=60) as response:
            yield response.read()


def dashboard(binary, load):
    """Opens graphs and refreshes a dashboard over 24 hours of 10,000 series."""
    now = now_ms()
    with cluster(binary, 1, {"ingester": {"cut_delay": "48h"}}, WITHOUT_COMPACTOR) as (node,):
        day = {"series": 10_000, "interval": 60, "start": now - 24 * HOUR_MS}
        send(load, node, **day, scrapes=23 * 60)
        node.post(SHIP)
        send(load, node, **day, scrapes=24 * 60, skip=23 * 60)
        os.environ.setdefault("VARVE_TOOLS", os.path.expanduser("~/.cache/varve-tools"))
        browser = ["node", BENCHES / "fleet/first_graph.mjs", f"http://127.0.0.1:{node.port}"]
        graphs = json.loads(subprocess.check_output(browser))

        def ten_refreshes(headers):
            before, ends = node.cpu_seconds(), range(now // 1000 - 300, now // 1000, 30)
            responses = [body for end in ends for body in refresh(node, end, headers)]
            return node.cpu_seconds() - before, responses

        uncached, expected = ten_refreshes({"Cache-Control": "no-store"})
        cached, responses = ten_refreshes({})
    assert responses == expected, "the results cache changed a response"
    return {
        "Time to the first graph, median (s)": statistics.median(graphs),
        "Time to the first graph, maximum (s)": max(graphs),
        "CPU time of ten refreshes without the results cache (s)": uncached,
        "CPU time of ten refreshes with the results cache (s)": cached,
        "CPU time with ÷ without the results cache": cached / uncached,
    }


@contextlib.contextmanager
def container(binary, mib):
    """Runs a process in a cgroup (v1 or v2) with a memory limit, and yields its node."""
    v1 = re.search(r":memory:(.*)", pathlib.Path("/proc/self/cgroup").read_text())
    parent, limit = (f"memory{v1[1]}", "memory.limit_in_bytes") if v1 else ("", "memory.max")
    group = pathlib.Path("/sys/fs/cgroup", parent, f"varve-bench-{os.getpid()}")
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as cleanup:
        group.mkdir()
        cleanup.callback(group.rmdir)
        (group / limit).write_text(str(mib << 20))
        node = Node(binary, root, "node")
        node.command[:0] = ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh"]
        node.start()
        cleanup.callback(node.kill)
        yield node


def containers(binary, load):
    """Writes 20 scrapes at full speed, while twelve clients send large queries for 25 s."""

    def repeat(node, query):
        path, statuses = f"/api/v1/query?query={urllib.parse.quote(query)}", []
        end = time.monotonic() + 25
        while time.monotonic() < end:
            statuses.append(node.request(path)[0])
            time.sleep(0.1)
        return statuses

    queries, results = 4 * ['{job=~".+"}', 'count by (pod) ({job=~".+"})', "sum(up)"], {}
    for mib, series in (512, 50_000), (2048, 300_000), (16_384, 2_000_000):
        with container(binary, mib) as node, ThreadPoolExecutor(len(queries)) as pool:
            clients = [pool.submit(repeat, node, query) for query in queries]
            sent = send(load, node, series=series, scrapes=20, interval=10, connections=32)
            statuses = collections.Counter(s for client in clients for s in client.result())
            name = f"{mib} MiB, {series:,} series"
            results[f"{name}: peak RSS (MiB)"] = node.peak_rss() >> 20
            results[f"{name}: refused samples"] = sent["refused"]
            results |= {f"{name}: queries with status {s}": statuses[s] for s in sorted(statuses)}
    return results


PARTS = {f.__name__.replace("_", "-"): f for f in (tenants, large_bucket, dashboard, containers)}

if __name__ == "__main__":
    if len(sys.argv) != 4 or sys.argv[1] not in PARTS:
        sys.exit(__doc__)
    print_comparison([PARTS[sys.argv[1]](*sys.argv[2:])])
