"""Tests that the import Job is retried, replaced by an upgrade, and removed with its volume."""

import json
import socket

from case import URL, ChartTestCase, apply_secret, evict, get, pod_uids, request
from cluster import cloud
from cluster.host import REPOSITORY, wait_until
from cluster.network import HOST

# The block has one sample per minute for two days.
BLOCKS = REPOSITORY / "crates/testkit/testdata/blocks/thanos-raw"
BLOCK_END = "2026-12-03T00:00:00Z"


def import_objects(kinds):
    return get(kinds, "-l", "app.kubernetes.io/name=varve.import")["items"]


def wait_for_new_pod(*former):
    def new_pods():
        running = [pod for pod in import_objects("pods") if pod["status"]["phase"] == "Running"]
        return {pod["metadata"]["name"] for pod in running} - set(former)

    return wait_until("a new import pod runs", new_pods).pop()


class Import(ChartTestCase):
    def test_import_survives_disruptions_and_changed_arguments(self):
        self.install_import(enabled=False)
        servers = pod_uids()

        # This source never responds, so the import keeps running.
        source = self.enterContext(socket.create_server((HOST, 0)))
        args = [f"http://{HOST}:{source.getsockname()[1]}", "--start=2026-12-01"]
        self.install_import(args=args, objstoreSecret={"name": ""}, backoffLimit=1)
        evicted = wait_for_new_pod()
        evict(evicted)
        killed = wait_for_new_pod(evicted)
        self.kubelet.container(killed).signal("KILL")
        replaced = wait_for_new_pod(evicted, killed)

        cloud.upload("thanos", BLOCKS)
        config = {"bucket": "$(SOURCE)", "endpoint": cloud.S3.removeprefix("https://")}
        objstore = json.dumps({"type": "S3", "config": config})
        apply_secret("thanos-objstore", **{"objstore.yml": objstore})
        self.install_import(env=[{"name": "SOURCE", "value": "thanos"}])
        wait_until(
            "only the new Job remains, and it is complete",
            lambda: [job["status"].get("succeeded") for job in import_objects("jobs")] == [1],
        )

        def imported_series():
            selector = '{cluster="eu1", replica=""}[3d]'
            response = request("GET", f"{URL}/api/v1/query", query=selector, time=BLOCK_END)
            return response.json()["data"]["result"]

        wait_until("queries return the history", lambda: len(imported_series()) == 5)

        self.install_import(enabled=False)
        wait_until("the import is removed", lambda: not import_objects("jobs,pods,pvc"))
        self.assertEqual(pod_uids(), servers)
        self.assertEqual(self.kubelet.failures, [(pod, 137) for pod in (evicted, killed, replaced)])
        self.kubelet.failures.clear()

    def install_import(self, **values):
        limits = {"defaults": {"retention": "0"}}
        self.install("varve.yaml", "varve-import.yaml", limits=limits, **{"import": values})
