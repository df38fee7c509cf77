#!/usr/bin/env python3
"""Compares how the write cost of two builds of Varve grows with a tenant's number of partitions.

Usage: benches/fleet/writes.py BASELINE_BINARY|- NEW_BINARY [SENDERS [SECONDS]]

Five processes keep three replicas. One tenant has as many partitions as Varve uses for one
million series, and another as many as it uses for 50 million. Both receive the same requests of
2,000 samples from SENDERS concurrent senders (default 16), for SECONDS each (default 16). The
output is a Markdown table.
"""

import concurrent.futures
import sys
import time

from cluster import builds, cluster, cpu_during, now_ms, print_comparison, scrape

# The partitions of a tenant with 1 and with 50 million series.
PARTITIONS = {"1 M": 4, "50 M": 32}
NODES, SERIES = 5, 2000


class Tenant:
    """A tenant whose senders each have their own series, and rotate over the nodes."""

    def __init__(self, name, senders):
        self.name, self.scrapes = name, [0] * senders
        self.body, self.first_ms = scrape(SERIES), now_ms() - 3_600_000

    def send(self, nodes, sender):
        body = self.body(self.first_ms + self.scrapes[sender] * 100)
        node = nodes[(sender + self.scrapes[sender]) % len(nodes)]
        node.write(self.name, body.replace(b"bench", b"s%04d" % sender))
        self.scrapes[sender] += 1

    def run(self, pool, nodes, is_done):
        def send_until_done(sender):
            while not is_done(sender):
                self.send(nodes, sender)

        list(pool.map(send_until_done, range(len(self.scrapes))))

    def warm_up(self, pool, nodes):
        """Opens all partitions, and fills the reference cache of every node."""
        self.run(pool, nodes, lambda sender: self.scrapes[sender] >= len(nodes))

    def measure(self, pool, nodes, seconds):
        """Returns the CPU seconds and the WAL entries of all nodes, per request."""

        def entries():
            return sum(node.metric("varve_wal_entries_total") for node in nodes)

        scrapes, first_entries, end = sum(self.scrapes), entries(), time.monotonic() + seconds
        cpu, _ = cpu_during(nodes, lambda: self.run(pool, nodes, lambda _: time.monotonic() > end))
        requests = sum(self.scrapes) - scrapes
        return sum(cpu) / requests, (entries() - first_entries) / requests


def measure(binary, senders, seconds):
    """Measures both tenants. Each has its own cluster, so it pays only for its own partitions."""
    results, costs = {}, []
    for size, count in PARTITIONS.items():
        config = {"limits": {"inline": {"defaults": {"partitions": count}}}}
        tenant, pool = Tenant("fleet", senders), concurrent.futures.ThreadPoolExecutor(senders)
        with cluster(binary, NODES, config) as nodes, pool:
            tenant.warm_up(pool, nodes)
            cpu, entries = tenant.measure(pool, nodes, seconds)
        costs.append(cpu * 1e6 / SERIES)
        results[f"Partitions for {size} series"] = count
        results[f"CPU per million samples, {size} series (s)"] = costs[-1]
        results[f"WAL entries per request, {size} series"] = entries
    return results | {"CPU per sample, 50 M ÷ 1 M series": costs[1] / costs[0]}


def main(baseline, new, senders=16, seconds=16):
    load = int(senders), float(seconds)
    print_comparison([measure(binary, *load) for binary in builds(baseline, new)])


if __name__ == "__main__":
    main(*sys.argv[1:]) if 3 <= len(sys.argv) <= 5 else sys.exit(__doc__)
