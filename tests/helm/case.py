"""The shared test fixture: a cluster, an empty namespace and bucket, and operator commands."""

import functools
import json
import re
import sys
import unittest

import requests

from cluster import api, cloud, control_plane, disks, identities
from cluster.certificates import CA_CERT
from cluster.host import run, wait_until
from cluster.kubelet import Kubelet
from cluster.network import Network
from writer import Writer

URL = "http://varve.monitoring.svc:9009"


@functools.cache
def _cluster():
    network = Network()
    control_plane.start_kubernetes()
    kubelet = Kubelet(network)
    disks.create_storage_class()
    cloud.start_cloud()
    identities.start_identities()
    control_plane.start_operator()
    return kubelet


def _delete_namespace():
    # Delete the pods first. Otherwise, deleting the namespace takes half of their grace period,
    # even if they exit immediately.
    kubectl("delete", "prometheus,statefulset,deployment", "--all")
    wait_until("all pods are deleted", lambda: not pod_uids())
    kubectl("delete", "namespace", "monitoring")


def kubectl(*args):
    return run("kubectl", *args)


def get(*args):
    return json.loads(kubectl("get", "-o", "json", *args))


def evict(pod):
    """Evicts a pod like `kubectl drain`. Raises RuntimeError if the budget does not allow it."""
    meta = {"name": pod, "namespace": "monitoring"}
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": meta}
    return api.call("POST", f"namespaces/monitoring/pods/{pod}/eviction", eviction)


def apply_secret(name, **files):
    """Creates or updates a Secret."""
    meta = {"name": name}
    control_plane.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": files}
    )


def helm_install(release, chart, examples, values):
    files = [f"--values=charts/varve/examples/{example}" for example in examples]
    command = ("helm", "upgrade", "--install", release, chart, *files, "--values=-")
    run(*command, stdin=json.dumps(values))


def wait_for_rollout(selector):
    status = ("rollout", "status", "--timeout=20s", "statefulset,deployment", "-l", selector)
    wait_until(f"pods of {selector} are rolled out", lambda: kubectl(*status), seconds=900)


def pod_uids():
    """Returns the UID of each pod that does not belong to a Job, by pod name."""
    pods = get("pods", "-l", "!batch.kubernetes.io/job-name")["items"]
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in pods}


def request(method, url, token=None, **parameters):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    ca_file = str(CA_CERT)
    return requests.request(
        method, url, params=parameters, headers=headers, verify=ca_file, timeout=120
    )


def query(expression, url=URL, token=None):
    response = request("GET", f"{url}/api/v1/query", token, query=expression)
    response.raise_for_status()
    return response.json()["data"]["result"]


class ChartTestCase(unittest.TestCase):
    def setUp(self):
        self.kubelet = _cluster()
        self.kubelet.failures.clear()
        cloud.reset_buckets()
        kubectl("create", "namespace", "monitoring")
        self.addCleanup(_delete_namespace)
        kubectl("label", "namespace", "monitoring", "pod-security.kubernetes.io/enforce=restricted")
        keys = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
        apply_secret("varve-bucket", AWS_ENDPOINT_URL=cloud.S3, **keys)

    def tearDown(self):
        self.assertEqual(self.kubelet.failures, [], "containers failed or had to be killed")

    def install(self, *examples, **values):
        """Installs or upgrades the Varve chart and waits for the rollout to finish."""
        helm_install("varve", "charts/varve", examples or ["varve.yaml"], values)
        wait_for_rollout("app.kubernetes.io/instance=varve")

    def install_prometheus(self, *examples, **spec):
        """Installs Prometheus from kube-prometheus-stack examples and waits for the rollout."""
        values = {"prometheus": {"prometheusSpec": spec}}
        helm_install("kube-prometheus-stack", "tests/helm/stack", examples, values)
        wait_for_rollout("operator.prometheus.io/name=stack")

    def start_writer(self, write_url=URL, read_url=URL, token=None):
        writer = Writer(write_url, read_url, token)
        self.addCleanup(writer.stop)
        writer.wait_for_progress()
        # Do not count the retries and waiting time caused by cluster startup.
        writer.retries, writer.longest_wait = 0, 0.0
        return writer

    def verify(self, writer, longest_wait=15):
        """Asserts that no sample was lost and every request succeeded within `longest_wait` s."""
        samples = writer.verify()
        summary = f"{writer.retries} retries, longest wait {writer.longest_wait:.1f} s"
        print(f"{samples} samples, {summary} ... ", end="", file=sys.stderr, flush=True)
        self.assertLess(writer.longest_wait, longest_wait)

    def run_cli(self, pod, *args):
        return self.kubelet.execute(pod, "varve", *map(str, args))

    def node_id(self, pod):
        """Returns the ID of the Varve node that runs in a pod."""
        return int(re.search(r"reported by node (\d+)", self.run_cli(pod, "cluster", "status"))[1])

    def nodes(self):
        """Returns the rows of `varve cluster status`, by node ID."""
        status = self.run_cli("varve-0", "cluster", "status")
        rows = status.replace("with data", "with_data").splitlines()
        lines = [row.split() for row in rows if re.match(r"id  |\d+  ", row)]
        return {int(line[0]): dict(zip(lines[0], line)) for line in lines[1:]}

    def wait_for_healthy_cluster(self, count):
        """Waits for `count` nodes that are up, fully replicated partitions and no problems."""

        def healthy_nodes():
            status, nodes = self.run_cli("varve-0", "cluster", "status"), self.nodes()
            states = [node["state"] for node in nodes.values()]
            hosted = sum(int(node["partitions"]) for node in nodes.values())
            if states != ["up"] * count or hosted != 3 * 256 or "\n! " in status:
                raise RuntimeError(status)
            return nodes

        return wait_until(f"{count} nodes form a healthy cluster", healthy_nodes)
