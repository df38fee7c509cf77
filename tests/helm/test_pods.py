"""Tests the procedures in docs/operations/kubernetes.md on three pods under load."""

import json
import re

from case import URL, ChartTestCase, get, kubectl, pod_uids, request
from cluster import cloud
from cluster.host import wait_until


class Pods(ChartTestCase):
    def setUp(self):
        super().setUp()
        self.install()
        self.initial_nodes = self.wait_for_healthy_cluster(3)
        self.writer = self.start_writer()

    def test_upgrade_loses_no_samples(self):
        self.assertEqual(len({node["zone"] for node in self.initial_nodes.values()}), 3)
        before = pod_uids()
        # Ship now, so that later queries read both blocks and heads.
        request("POST", f"{URL}/api/v1/admin/ship").raise_for_status()
        self.assertTrue(cloud.has_blocks(cloud.S3))

        # The status would report a shorter retention as a problem until it takes effect.
        limits = {"defaults": {"retention": "777d"}}
        self.install(limits=limits)
        runtime_info_url = f"{URL}/api/v1/status/runtimeinfo"
        wait_until(
            "the limits are reloaded",
            lambda: re.search('"(777d|111w)"', request("GET", runtime_info_url).text),
        )
        self.assertEqual(pod_uids(), before, "changing limits must not restart pods")

        self.install(limits=limits, image={"tag": "next"}, config={"querier": {"timeout": "3m"}})
        self.assertFalse(
            set(pod_uids().values()) & set(before.values()), "all pods must be replaced"
        )
        self.assertEqual(
            self.wait_for_healthy_cluster(3).keys(),
            self.initial_nodes.keys(),
            "node IDs must not change",
        )
        self.verify(self.writer)

    def test_upgrade_with_an_invalid_configuration_changes_nothing(self):
        def state():
            return pod_uids(), get("configmap", "varve")["data"]

        before = state()
        group = {"name": "group", "rules": [{"record": "recorded", "expr": "sum("}]}
        for values in [
            {"config": {"cluster": {"replication_factor": 8}}},
            {"rules": {"files": {"file": {"groups": [group]}}}},
        ]:
            with self.assertRaisesRegex(RuntimeError, "pre-upgrade hooks failed"):
                self.install(**values)
            [(pod, _)] = self.kubelet.failures
            self.assertRegex(pod, "^varve-check-")
            self.kubelet.failures.clear()
            self.assertEqual(state(), before)

        self.install()
        self.assertEqual(state(), before)
        self.verify(self.writer)

    def test_scaling_up_and_down_loses_no_samples(self):
        self.install(replicas=5)
        wait_until(
            "every node has partitions",
            lambda: all(n["partitions"] != "0" for n in self.wait_for_healthy_cluster(5).values()),
        )
        self.writer.wait_for_progress()

        removed_nodes = {pod: self.node_id(pod) for pod in ("varve-4", "varve-3")}
        for node in removed_nodes.values():
            self.drain(node)
        self.install(replicas=3)
        for pod, node in removed_nodes.items():
            kubectl("wait", "--for=delete", "--timeout=2m", f"pod/{pod}")
            self.assertIn("loses no data", self.forget(node))
            kubectl("delete", "pvc", f"data-{pod}")

        self.assertEqual(self.wait_for_healthy_cluster(3).keys(), self.initial_nodes.keys())
        self.verify(self.writer)

    def test_replacing_a_lost_volume_loses_no_samples(self):
        node, machine = self.node_id("varve-1"), get("pod", "varve-1")["spec"]["nodeName"]
        self.kubelet.fail_machine(machine)
        self.addCleanup(self.kubelet.add_machine, machine, self.initial_nodes[node]["zone"])
        self.writer.wait_for_progress()
        wait_until("the node is reported as down", lambda: self.nodes()[node]["state"] == "down")
        with self.assertRaisesRegex(RuntimeError, r"not ready \(varve-1\)"):
            self.install(image={"tag": "next"})

        kubectl("delete", "pvc", "data-varve-1", "--wait=false")
        kubectl("delete", "pod", "varve-1", "--force")

        self.assertNotIn(node, self.wait_for_healthy_cluster(3))
        # Restart another pod, so that the new node is needed for a quorum.
        kubectl("delete", "pod", "varve-2")
        self.wait_for_healthy_cluster(3)
        self.verify(self.writer)

    def test_volume_expansion_restarts_no_pod(self):
        before, larger = pod_uids(), {"size": "200Gi"}
        with self.assertRaisesRegex(RuntimeError, "updates to statefulset spec .* are forbidden"):
            self.install(volume=larger)

        patch = json.dumps({"spec": {"resources": {"requests": {"storage": "200Gi"}}}})
        kubectl("patch", "pvc", *(f"data-{pod}" for pod in before), "-p", patch)
        kubectl("delete", "statefulset", "varve", "--cascade=orphan")
        self.install(volume=larger)
        self.assertEqual(pod_uids(), before, "expanding volumes must not restart pods")

        self.install(volume=larger, replicas=4)
        sizes = [claim["status"]["capacity"]["storage"] for claim in get("pvc")["items"]]
        self.assertEqual(sizes, ["200Gi"] * 4)
        self.wait_for_healthy_cluster(4)
        self.verify(self.writer)

    def drain(self, node):
        def is_empty():
            row = self.nodes()[node]
            return (row["partitions"], row["with_data"]) == ("0", "0")

        self.run_cli("varve-0", "cluster", "drain", node)
        wait_until(f"node {node} is empty", is_empty, seconds=600)

    def forget(self, node):
        # The command fails until the controller has detected that the node is down.
        command = ("varve-0", "cluster", "forget", node, "--yes")
        return wait_until(f"node {node} is forgotten", lambda: self.run_cli(*command))
