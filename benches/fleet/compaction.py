#!/usr/bin/env python3
"""Compares the cost of compacting one day with one and with three compactors, for two builds.

Usage: benches/fleet/compaction.py BASELINE_BINARY|- NEW_BINARY [SERIES]

The day models a tenant with ten million series: the first build ships SERIES series (default
200,000) in as many partitions as that tenant has, and `compactor.max_block_size` is a seventh of
the day. Both builds compact the same blocks. The output is a Markdown table.

Each process has a fixed cost, such as page faults for its buffers and idle polling. The ratios are
meaningful only if one compactor needs at least ten CPU seconds.
"""

import pathlib
import random
import shutil
import struct
import sys
import tempfile
import time

from cluster import builds, cluster, field, now_ms, print_comparison, varint

PARTITIONS = 16
TENANT, DAY_MS, WINDOW_MS, STEP_MS = "fleet", 86_400_000, 7_200_000, 60_000
SERIES_PER_REQUEST, DISTINCT_COUNTERS = 500, 997
JOBS, WRITTEN = "varve_compactor_compactions_total", "varve_compactor_written_bytes_total"
FETCHED = 'varve_bucket_bytes_total{operation="get_range"}'


def counter(start_ms):
    """Returns the encoded samples of a counter during one window."""
    value, samples = 0, []
    for ms in range(start_ms + STEP_MS, start_ms + WINDOW_MS + 1, STEP_MS):
        value += random.randrange(4096)
        samples.append(field(2, b"\x09" + struct.pack("<d", value) + b"\x10" + varint(ms)))
    return b"".join(samples)


def labels(n):
    pairs = {"__name__": f"metric_{n % 50}", "job": "bench", "pod": f"pod-{n // 50}"}.items()
    return b"".join(field(1, field(1, k.encode()) + field(2, v.encode())) for k, v in pairs)


def ship_day(binary, root, series):
    """Ships one day, and returns the tenant's directory in the bucket."""
    random.seed(1)
    config = {"limits": {"inline": {"defaults": {"partitions": PARTITIONS}}}}
    # The day is yesterday, because an older day may also be merged into its week.
    names, day_ms = [labels(n) for n in range(series)], (now_ms() // DAY_MS - 1) * DAY_MS
    with cluster(binary, 1, config, "distributor,ingester", root) as (node,):
        for start_ms in range(day_ms, day_ms + DAY_MS, WINDOW_MS):
            counters = [counter(start_ms) for _ in range(DISTINCT_COUNTERS)]
            for first in range(0, series, SERIES_PER_REQUEST):
                batch = range(first, min(series, first + SERIES_PER_REQUEST))
                data = b"".join(field(1, names[n] + counters[n % DISTINCT_COUNTERS]) for n in batch)
                # A Snappy block that consists of one literal.
                header = varint(len(data)) + b"\xfc" + struct.pack("<I", len(data) - 1)
                node.write(TENANT, header + data)
            node.post("/api/v1/admin/ship")
    return root / "bucket" / TENANT


def cpu_until_idle(nodes):
    """Returns the CPU time of each node at the end of the last job.

    The work is done when every node has completed a whole run since that job.
    """
    jobs, cpu, runs_then = 0, None, None
    while True:
        time.sleep(1)
        runs = [node.metric("varve_compactor_tenant_runs_total") for node in nodes]
        latest = sum(node.metric(JOBS) for node in nodes)
        if latest > jobs:
            jobs, cpu, runs_then = latest, [node.cpu_seconds() for node in nodes], runs
        elif jobs and all(now >= then + 2 for now, then in zip(runs, runs_then)):
            return cpu


def compact(binary, day, count):
    """Returns the CPU seconds of `count` compactors, and the bytes that they fetch and write."""
    size = sum(file.stat().st_size for file in day.glob("blocks/*/*.parquet"))
    compactor = {"interval": "2s", "compaction_delay": "1s", "max_block_size": size // 7}
    config = {"compactor": compactor}
    with tempfile.TemporaryDirectory() as root:
        copy = shutil.copytree(day, f"{root}/copy")
        with cluster(binary, count, config, "compactor", root) as nodes:
            # The tenant appears only now, so that all compactors know each other.
            before = [node.cpu_seconds() for node in nodes]
            shutil.move(copy, f"{root}/bucket/{TENANT}")
            cpu = [end - start for end, start in zip(cpu_until_idle(nodes), before)]

            def total(metric):
                return sum(node.metric(metric) for node in nodes)

            assert not total(JOBS + '{outcome="failed"}'), "a job has failed"
            return cpu, {
                "Bytes fetched per source byte": total(FETCHED) / size,
                "Bytes written per source byte": total(WRITTEN) / size,
                "Jobs": total(JOBS),
                "Jobs lost to a conflict": total(JOBS + '{outcome="conflict"}'),
            }


def measure(binary, day):
    ((alone,), of_one), (shared, of_three) = compact(binary, day, 1), compact(binary, day, 3)
    return {
        "CPU seconds of one compactor": alone,
        "Total CPU, three ÷ one": sum(shared) / alone,
        "CPU of the busiest of three ÷ one": max(shared) / alone,
        **{f"{name}, one compactor": value for name, value in of_one.items()},
        **{f"{name}, three compactors": value for name, value in of_three.items()},
    }


def main(baseline, new, series="200000"):
    binaries = builds(baseline, new)
    with tempfile.TemporaryDirectory() as root:
        day = ship_day(binaries[0], pathlib.Path(root), int(series))
        print_comparison([measure(binary, day) for binary in binaries])


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
