"""Starts clusters of Varve processes for the fleet benchmarks, and measures their CPU time."""

import contextlib
import json
import pathlib
import sys
import tempfile
import time
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))

import consensus
from blocks import copy_block, rebuild_catalog  # noqa: F401 (for the benchmarks)
from comparison import builds, print_comparison  # noqa: F401 (for the benchmarks)
from consensus import field, now_ms, scrape, spawn, varint  # noqa: F401 (for the benchmarks)


class Node(consensus.Node):
    """A process with its own data directory under `root`, and the bucket `root`/bucket.

    `config` is the configuration as a dictionary. `roles` is a comma-separated list of roles.
    """

    def __init__(self, binary, root, name, config=None, roles=None):
        super().__init__(binary, root, name, 0)
        pathlib.Path(root, f"{name}.yaml").write_text(json.dumps(config or {}))
        if roles:
            self.command += ["--roles", roles]

    def post(self, path, tenant="anonymous", timeout=600):
        """Sends a POST request without a body, and returns the body of the response."""
        url, headers = f"http://127.0.0.1:{self.port}{path}", {"X-Scope-OrgID": tenant}
        request = urllib.request.Request(url, b"", headers)
        with urllib.request.urlopen(request, timeout=timeout) as response:
            return response.read()

    def metric(self, name):
        """Returns the sum of a metric over its labels, or 0 if the process does not have it."""
        lines = self.request("/metrics")[1].decode().splitlines()
        samples = (line for line in lines if line.startswith((name + " ", name + "{")))
        return sum(float(line.rsplit(" ", 1)[1]) for line in samples)

    def peak_rss(self):
        """Returns the peak resident memory of the process, in bytes."""
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) * 1024


def wait_until_settled(node):
    """Waits until the cluster table has stopped changing and no partition is moving."""
    version = None
    while True:
        time.sleep(3)
        status = json.loads(node.request("/api/v1/admin/cluster")[1])["data"]
        if status["version"] == version and not status.get("moving"):
            return
        version = status["version"]


@contextlib.contextmanager
def cluster(binary, count, config=None, roles=None, root=None):
    """Runs `count` processes that share a bucket, and yields their nodes.

    The bucket is `root`/bucket. By default, `root` is a temporary directory.
    """
    with contextlib.ExitStack() as cleanup:
        root = root or cleanup.enter_context(tempfile.TemporaryDirectory())
        nodes = [Node(binary, root, f"node-{n}", config, roles) for n in range(count)]
        for node in nodes:
            node.start()
            cleanup.callback(node.kill)
        wait_until_settled(nodes[0])
        yield nodes


def cpu_during(nodes, work):
    """Returns the CPU seconds that each node uses during `work`, and the elapsed seconds."""
    before, start = [node.cpu_seconds() for node in nodes], time.monotonic()
    work()
    used = [node.cpu_seconds() - cpu for node, cpu in zip(nodes, before)]
    return used, time.monotonic() - start
