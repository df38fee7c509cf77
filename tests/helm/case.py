"""What all tests have: the cluster, an empty namespace and bucket, and an operator's commands."""

import functools
import json
import re
import sys
import unittest

import requests

from cluster import cloud, control_plane, disks, identities
from cluster.certificates import AUTHORITY
from cluster.host import run, until
from cluster.kubelet import Kubelet
from cluster.network import Network
from writer import Writer

URL = "http://varve.monitoring.svc:9009"


@functools.cache
def _cluster():
    network = Network()
    control_plane.start_kubernetes()
    kubelet = Kubelet(network)
    disks.offer()
    cloud.start_cloud()
    identities.start_identities()
    control_plane.start_operator()
    return kubelet


def _clear():
    # A namespace that has pods waits for half of their grace period, however soon they end.
    kubectl("delete", "prometheus,statefulset,deployment", "--all")
    until("all pods have ended", lambda: not pods())
    kubectl("delete", "namespace", "monitoring")


def kubectl(*words):
    return run("kubectl", *words)


def get(*words):
    return json.loads(kubectl("get", "-o", "json", *words))


def secret(name, **files):
    """Makes a Secret, or changes it."""
    meta = {"name": name}
    control_plane.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": files}
    )


def helm(release, chart, examples, values):
    files = [f"--values=charts/varve/examples/{example}" for example in examples]
    command = ("helm", "upgrade", "--install", release, chart, *files, "--values=-")
    run(*command, stdin=json.dumps(values))


def rolled_out(selector):
    status = ("rollout", "status", "--timeout=20s", "statefulset,deployment", "-l", selector)
    until(f"pods of {selector} are rolled out", lambda: kubectl(*status), seconds=600)


def pods():
    """Which pod has each name."""
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in get("pods")["items"]}


def ask(method, url, token=None, **parameters):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    trusted = str(AUTHORITY)
    return requests.request(
        method, url, params=parameters, headers=headers, verify=trusted, timeout=120
    )


def query(expression, url=URL, token=None):
    answer = ask("GET", f"{url}/api/v1/query", token, query=expression)
    answer.raise_for_status()
    return answer.json()["data"]["result"]


class Case(unittest.TestCase):
    def setUp(self):
        self.kubelet = _cluster()
        self.kubelet.failures.clear()
        cloud.empty()
        kubectl("create", "namespace", "monitoring")
        self.addCleanup(_clear)
        kubectl("label", "namespace", "monitoring", "pod-security.kubernetes.io/enforce=restricted")
        keys = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
        secret("varve-bucket", AWS_ENDPOINT_URL=cloud.S3, **keys)

    def tearDown(self):
        self.assertEqual(self.kubelet.failures, [], "containers have failed, or had to be killed")

    def install(self, *examples, **values):
        """Installs or upgrades, and waits until all pods are new and ready."""
        helm("varve", "charts/varve", examples or ["varve.yaml"], values)
        rolled_out("app.kubernetes.io/instance=varve")

    def install_prometheus(self, example, **spec):
        """The same with the values of kube-prometheus-stack, for its Prometheus."""
        values = {"prometheus": {"prometheusSpec": spec}}
        helm("kube-prometheus-stack", "tests/helm/stack", [example], values)
        rolled_out("operator.prometheus.io/name=stack")

    def write(self, write_url=URL, read_url=URL, token=None):
        writer = Writer(write_url, read_url, token)
        self.addCleanup(writer.stop)
        writer.goes_on()
        # Until here it has waited for the cluster to begin.
        writer.repeated, writer.longest_wait = 0, 0.0
        return writer

    def check(self, writer, longest_wait=15):
        """Nothing is lost, and no write or query has had to be repeated for longer than that."""
        samples = writer.check()
        told = f"{writer.repeated} requests repeated, longest wait {writer.longest_wait:.1f} s"
        print(f"{samples} samples, {told} ... ", end="", file=sys.stderr, flush=True)
        self.assertLess(writer.longest_wait, longest_wait)

    def varve(self, pod, *words):
        return self.kubelet.execute(pod, "varve", *map(str, words))

    def number(self, pod):
        """The number of a pod's node."""
        return int(re.search(r"node (\d+) answers", self.varve(pod, "cluster", "status"))[1])

    def nodes(self):
        """The rows that `varve cluster status` prints, by the number of the node."""
        status = self.varve("varve-0", "cluster", "status")
        lines = [line.split() for line in status.splitlines() if re.match(r"node  |\d+  ", line)]
        return {int(line[0]): dict(zip(lines[0], line)) for line in lines[1:]}

    def settled(self, count):
        """Waits until so many nodes answer, no partition lacks a replica, and nothing is wrong."""

        def look():
            status, nodes = self.varve("varve-0", "cluster", "status"), self.nodes()
            states = [node["state"] for node in nodes.values()]
            hosted = sum(int(node["partitions"]) for node in nodes.values())
            if states != ["answers"] * count or hosted != 3 * 256 or "\n! " in status:
                raise RuntimeError(status)
            return nodes

        return until(f"{count} nodes are a sound cluster", look)
