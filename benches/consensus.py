#!/usr/bin/env python3
"""Compares the replication cost and failover time of two builds of Varve.

Usage: benches/consensus.py BASELINE_BINARY|- NEW_BINARY [PART...]

The parts are idle, throughput, latency, kill and stall. The builds alternate within each part.
`stall` freezes a loop-mounted file system, so it needs root. The output is a Markdown table.
"""

import contextlib
import http.client
import json
import queue
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time

from comparison import builds, print_comparison

CONFIG = "limits: {inline: {tenants: {wide: {partitions: 255}}}}\n"
# A placeholder that encodes to as many bytes as a current timestamp, and to no label.
PLACEHOLDER_MS = 0x1FFFFFFFFFF
PORTS = iter(range(10_000, 30_000))


def varint(number):
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(out + bytes([number]))


def field(number, payload):
    return varint(number << 3 | 2) + varint(len(payload)) + payload


def scrape(series):
    """Returns a function that builds a remote write body with one sample per series."""
    sample = field(2, b"\x09" + struct.pack("<d", 1.5) + b"\x10" + varint(PLACEHOLDER_MS))

    def encode(n):
        labels = {"__name__": f"metric_{n % 50}", "job": "bench", "pod": f"pod-{n // 50}"}
        pairs = (field(1, field(1, k.encode()) + field(2, v.encode())) for k, v in labels.items())
        return field(1, b"".join(pairs) + sample)

    message = b"".join(map(encode, range(series)))
    # A Snappy block that consists of one literal.
    block = varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message
    return lambda ms: block.replace(varint(PLACEHOLDER_MS), varint(ms))


def now_ms():
    return int(time.time() * 1000)


def free_port():
    """Returns a free port below Linux's ephemeral range, which no outgoing connection can take."""
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


def spawn(function, *args):
    thread = threading.Thread(target=function, args=args, daemon=True)
    thread.start()
    return thread


def delay_proxy(target_port, seconds):
    """Starts a TCP proxy that delays each direction by `seconds`, and returns its port."""
    listener = socket.create_server(("127.0.0.1", 0))

    def receive(source, chunks):
        with contextlib.suppress(OSError):
            while chunk := source.recv(1 << 16):
                chunks.put((time.monotonic() + seconds, chunk))
        chunks.put(None)

    def send(sink, chunks):
        with contextlib.suppress(OSError):
            for due, chunk in iter(chunks.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(chunk)
            sink.shutdown(socket.SHUT_RDWR)

    def accept():
        while True:
            client = listener.accept()[0]
            with contextlib.suppress(OSError):
                server = socket.create_connection(("127.0.0.1", target_port))
                for source, sink in (client, server), (server, client):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    chunks = queue.SimpleQueue()
                    spawn(receive, source, chunks)
                    spawn(send, sink, chunks)

    spawn(accept)
    return listener.getsockname()[1]


class Node:
    def __init__(self, binary, root, name, delay):
        self.port, grpc = free_port(), free_port()
        advertised = delay_proxy(grpc, delay) if delay else grpc
        self.dir, config = f"{root}/{name}", f"{root}/{name}.yaml"
        with open(config, "w") as file:
            file.write(CONFIG + f"server: {{advertise_address: '127.0.0.1:{advertised}'}}\n")
        self.command = [binary, "run", "--config-file", config, "--data-dir", f"{self.dir}/data"]
        self.command += ["--bucket-url", f"file://{root}/bucket"]
        self.command += ["--http-listen", f"127.0.0.1:{self.port}"]
        self.command += ["--grpc-listen", f"127.0.0.1:{grpc}"]
        self.connections = threading.local()

    def start(self):
        self.process = subprocess.Popen(
            self.command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        while self.request("/-/ready")[0] != 200:
            assert self.process.poll() is None, f"{self.command} has exited"
            time.sleep(0.1)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def request(self, path, tenant="anonymous", body=None):
        """Returns the status and the body of the response. The status is 0 if there is none."""
        if not hasattr(self.connections, "http"):
            self.connections.http = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        headers = {"X-Scope-OrgID": tenant}
        if body:
            headers |= {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        try:
            self.connections.http.request("POST" if body else "GET", path, body, headers)
            response = self.connections.http.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            self.connections.http.close()
            return 0, b""

    def write(self, tenant, body):
        """Retries a write until it is acknowledged, and returns the elapsed seconds."""
        start = time.monotonic()
        while (response := self.request("/api/v1/write", tenant, body))[0] != 204:
            assert response[0] in (0, 503), response
            time.sleep(0.02)
        return time.monotonic() - start

    def cpu_seconds(self):
        # The ID of the process's CPU clock, as clock_getcpuclockid(3) computes it on Linux.
        return time.clock_gettime(~self.process.pid << 3 | 2)


@contextlib.contextmanager
def cluster(binary, count=3, delay=0, mount_last=False):
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as cleanup:
        nodes = [Node(binary, root, f"node-{n}", delay) for n in range(count)]
        if mount_last:
            image, mount = f"{root}/image", nodes[-1].dir
            script = f"truncate -s 4G {image} && mkfs.ext4 -q {image} && mkdir {mount}"
            subprocess.run(f"{script} && mount -o loop {image} {mount}", shell=True, check=True)
            cleanup.callback(subprocess.run, ["umount", mount])
        for node in nodes:
            node.start()
            cleanup.callback(node.kill)
        version = None
        while True:
            time.sleep(3)
            status = json.loads(nodes[0].request("/api/v1/admin/cluster")[1])["data"]
            if status["version"] == version and not status.get("moving"):
                break
            version = status["version"]
        yield nodes


def cpu_during(nodes, work):
    """Returns the CPU seconds that all nodes use during `work`, and the elapsed seconds."""
    cpu, start = sum(node.cpu_seconds() for node in nodes), time.monotonic()
    work()
    return sum(node.cpu_seconds() for node in nodes) - cpu, time.monotonic() - start


def idle(binary):
    with cluster(binary) as nodes:
        nodes[0].write("wide", scrape(10_000)(now_ms()))
        nodes[0].write("small", scrape(1)(now_ms()))
        time.sleep(5)
        cpu, seconds = cpu_during(nodes, lambda: time.sleep(20))
        cores, count = cpu / seconds, 500

        def query():
            for _ in range(count):
                status, body = nodes[0].request("/api/v1/query?query=metric_0", "small")
                assert status == 200 and b"pod-0" in body, body

        cpu, seconds = cpu_during(nodes, query)
    return {
        "Idle CPU with 255 written partitions (% of a core)": cores * 100,
        "CPU of a trivial query, without idle CPU (ms)": (cpu - cores * seconds) / count * 1000,
    }


def throughput(binary):
    tenants, series, scrapes, results = 8, 2000, 400, {}
    body, first_ms = scrape(series), now_ms() - scrapes * 1000
    for count in 1, 3:
        with cluster(binary, count) as nodes:

            def send(tenant):
                for n in range(scrapes):
                    nodes[0].write(tenant, body(first_ms + n * 1000))

            def send_all():
                for thread in [spawn(send, f"tenant-{n}") for n in range(tenants)]:
                    thread.join()

            cpu = cpu_during(nodes, send_all)[0]
        results[f"CPU per million samples, {count} node(s) (s)"] = (
            cpu * 1e6 / (tenants * series * scrapes)
        )
    return results


@contextlib.contextmanager
def writers(node, tenants=12):
    """Runs one writer per tenant. Yields the list to which they append their latencies."""
    latencies, stop, body = [], threading.Event(), scrape(50)

    def write(tenant):
        while not stop.wait(0.02):
            latencies.append(node.write(tenant, body(now_ms())))

    threads = [spawn(write, f"tenant-{n}") for n in range(tenants)]
    time.sleep(3)
    latencies.clear()
    yield latencies
    stop.set()
    for thread in threads:
        thread.join()


def latency(binary):
    with cluster(binary, delay=0.025) as nodes:
        # Four writers share each of three tenants, so that requests overlap in one group.
        with contextlib.ExitStack() as stack:
            lists = [stack.enter_context(writers(nodes[0], 3)) for _ in range(4)]
            for latencies in lists:
                latencies.clear()
            time.sleep(10)
            median = statistics.median(sum(lists, []))
    return {"p50 write latency with a 50 ms round trip between nodes (ms)": median * 1000}


def kill(binary):
    pauses = []
    with cluster(binary) as nodes, writers(nodes[0]) as latencies:
        for victim in nodes[1:] * 2:
            latencies.clear()
            victim.kill()
            time.sleep(3)
            pauses.append(max(latencies))
            victim.start()
            # Leadership returns to the preferred replicas after ten seconds.
            time.sleep(13)
    return {"Longest write pause after four kills (s)": max(pauses)}


def stall(binary):
    with cluster(binary, mount_last=True) as nodes, writers(nodes[0]) as latencies:
        subprocess.run(["fsfreeze", "--freeze", nodes[-1].dir], check=True)
        time.sleep(10)
        subprocess.run(["fsfreeze", "--unfreeze", nodes[-1].dir], check=True)
        time.sleep(3)
    return {"Longest write pause during a disk stall of 10 s (s)": max(latencies)}


def main(baseline, new, *names):
    parts = {idle: 1, throughput: 3, latency: 1, kill: 1, stall: 1}
    binaries = builds(baseline, new)
    results = [{} for _ in binaries]
    for part, rounds in parts.items():
        if names and part.__name__ not in names:
            continue
        runs = [[part(binary) for binary in binaries] for _ in range(rounds)]
        print(f"{part.__name__}: {runs}", file=sys.stderr)
        for result, own_runs in zip(results, zip(*runs)):
            for name in own_runs[0]:
                result[name] = statistics.median(run[name] for run in own_runs)
    print_comparison(results)


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) > 2 else sys.exit(__doc__)
