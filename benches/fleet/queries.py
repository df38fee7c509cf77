#!/usr/bin/env python3
"""Compares how two builds of Varve distribute the CPU time and bound the memory of large queries.

Usage: benches/fleet/queries.py BASELINE_BINARY|- NEW_BINARY [--part fleet|week] [options]

`fleet` runs a two-hour aggregation on one process and on four processes. `week` measures the memory
of a week-long aggregation on one process. The first build writes the week, and both builds read the
same blocks. The output is a Markdown table.
"""

import argparse
import concurrent.futures
import itertools
import json
import math
import random
import struct
import tempfile
import threading
import time
import urllib.parse
import urllib.request

from cluster import builds, cluster, cpu_during, field, now_ms, print_comparison, spawn, varint

QUERY = "sum by (cluster) (rate(container_cpu_usage_seconds_total[5m]))"
HOUR_MS, DAY_MS = 3_600_000, 86_400_000
WINDOW_MS = 2 * HOUR_MS
CLUSTERS = 40
SERIES_PER_REQUEST = 250
# Number of distinct value sequences. Series share them, so that Python can encode requests quickly.
COUNTERS = 37
# Ship only on request, so that no background work runs during a measurement.
QUIET = {"ingester": {"cut_delay": "100000h"}, "compactor": {"interval": "100h"}}


def encode_labels(n):
    labels = {
        "__name__": "container_cpu_usage_seconds_total",
        "cluster": f"cluster-{n % CLUSTERS}",
        "container": f"container-{n % 7}",
        "id": f"/kubepods/burstable/pod{n * 2654435761 % 2**64:016x}/{n:032x}",
        "instance": f"10.0.{n // 100 % 256}.{n // 25600}:10250",
        "job": "kubelet",
        "namespace": f"namespace-{n % 53}",
        "pod": f"workload-{n // 30}-{n:05x}",
    }
    return b"".join(field(1, field(1, k.encode()) + field(2, v.encode())) for k, v in labels.items())


def write_counters(node, series, start_ms, end_ms, interval_ms):
    """Writes `series` counters with samples in (start_ms, end_ms], one window at a time."""
    labels, totals, rng = list(map(encode_labels, range(series))), [0] * COUNTERS, random.Random(1)

    def encode_samples(counter, times):
        increments = (rng.randrange(100 * (counter + 1)) for _ in times)
        values = list(itertools.accumulate(increments, initial=totals[counter]))[1:]
        totals[counter] = values[-1]
        sample = lambda t, v: b"\x09" + struct.pack("<d", v / 100) + b"\x10" + varint(t)
        return b"".join(field(2, sample(t, v)) for t, v in zip(times, values))

    def send(first, samples):
        some = range(first, min(first + SERIES_PER_REQUEST, series))
        message = b"".join(field(1, labels[n] + samples[n % COUNTERS]) for n in some)
        # A Snappy block that consists of one literal.
        header = varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1)
        node.write("anonymous", header + message)

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        for window in range(start_ms, end_ms, WINDOW_MS):
            times = range(window + interval_ms, window + WINDOW_MS + 1, interval_ms)
            samples = [encode_samples(counter, times) for counter in range(COUNTERS)]
            list(pool.map(send, range(0, series, SERIES_PER_REQUEST), itertools.repeat(samples)))
            if (window + WINDOW_MS) % DAY_MS == 0 and end_ms - start_ms > DAY_MS:
                node.post("/api/v1/admin/ship")


def run_query(node, start_ms, end_ms, step):
    """Evaluates the query from raw samples, and returns the sum of all values in the result."""
    params = {"query": QUERY, "start": start_ms / 1000, "end": end_ms / 1000, "step": step}
    params["max_source_resolution"] = "0s"
    url = f"http://127.0.0.1:{node.port}/api/v1/query_range?{urllib.parse.urlencode(params)}"
    request = urllib.request.Request(url, headers={"Cache-Control": "no-store"})
    with urllib.request.urlopen(request, timeout=600) as response:
        result = json.load(response)["data"]["result"]
    assert len(result) == CLUSTERS, f"the result has {len(result)} series"
    return math.fsum(float(value) for one in result for _, value in one["values"])


def fleet(binary, args):
    """Returns the CPU measurements of the two-hour query, and the checksums of its results."""
    config = QUIET | {"limits": {"inline": {"defaults": {"partitions": args.partitions}}}}
    config["cluster"] = {"partitions": args.cluster_partitions}
    end_ms = now_ms() // WINDOW_MS * WINDOW_MS
    cpu, checksums = {}, []
    for count in 1, 4:
        with cluster(binary, count, config) as nodes:
            write_counters(nodes[0], args.fleet_series, end_ms - WINDOW_MS, end_ms, 30_000)
            query = lambda: run_query(nodes[0], end_ms - WINDOW_MS, end_ms, 30)
            checksums.append(query())
            # A new leader passes its leadership to the preferred leader after ten seconds.
            time.sleep(13)
            # The run with the least CPU time was disturbed least by seals and other processes.
            runs = [cpu_during(nodes, query)[0] for _ in range(args.repeat)]
            cpu[count] = min(runs, key=sum)
    return {
        "fleet: CPU seconds, one process": sum(cpu[1]),
        "fleet: CPU seconds, four processes": sum(cpu[4]),
        "fleet: share of the busiest process (target 0.35)": max(cpu[4]) / sum(cpu[4]),
        "fleet: CPU of four / one process (target 1.3)": sum(cpu[4]) / sum(cpu[1]),
    }, checksums


def week(binary, root, start_ms, end_ms):
    """Returns the memory measurements of the week-long query, and the checksum of its result."""
    config = QUIET | {"querier": {"timeout": "10m", "reads": {"max_memory_per_query": "2GiB"}}}
    with cluster(binary, 1, config, root=root) as [node]:
        peak, checksums, done = [0], [], threading.Event()

        def watch():
            while not done.wait(0.005):
                peak[0] = max(peak[0], node.metric("varve_query_memory_bytes"))

        query = lambda: checksums.append(run_query(node, start_ms, end_ms, 600))
        watcher = spawn(watch)
        query()
        done.set()
        watcher.join()
        # Measure the CPU time in a second run, because polling the metrics also costs CPU time.
        [cpu], seconds = cpu_during([node], query)
        return {
            "week: peak query memory, MiB (target ratio 0.15 to commit 01a1db7)": peak[0] / 2**20,
            "week: peak RSS, MiB": node.peak_rss() / 2**20,
            "week: CPU seconds": cpu,
            "week: elapsed seconds": seconds,
        }, checksums


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binaries", nargs=2, metavar="BINARY")
    parser.add_argument("--part", choices=["fleet", "week"])
    parser.add_argument("--fleet-series", type=int, default=100_000)
    parser.add_argument("--partitions", type=int, default=8)
    parser.add_argument("--cluster-partitions", type=int, default=256)
    parser.add_argument("--repeat", type=int, default=7)
    parser.add_argument("--week-series", type=int, default=20_000)
    parser.add_argument("--days", type=int, default=7)
    args = parser.parse_args()
    binaries = builds(*args.binaries)
    results = [{} for _ in binaries]

    def record(measure):
        checksums = []
        for binary, result in zip(binaries, results):
            measurements, more = measure(binary)
            result |= measurements
            checksums += more
        assert all(math.isclose(c, checksums[0]) for c in checksums), f"results differ: {checksums}"

    if args.part != "week":
        record(lambda binary: fleet(binary, args))
    if args.part != "fleet":
        end_ms = (now_ms() // DAY_MS - 1) * DAY_MS
        start_ms = end_ms - args.days * DAY_MS
        with tempfile.TemporaryDirectory() as root:
            with cluster(binaries[0], 1, QUIET, root=root) as [node]:
                write_counters(node, args.week_series, start_ms, end_ms, 60_000)
                node.post("/api/v1/admin/ship")
                node.post("/api/v1/admin/compact", timeout=3600)
            record(lambda binary: week(binary, root, start_ms, end_ms))
    print_comparison(results)


if __name__ == "__main__":
    main()
