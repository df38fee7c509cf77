"""Three pods on a bucket, under a writer: each step of docs/operations/kubernetes.md."""

import json
import re

from case import URL, Case, ask, get, kubectl, pods
from cluster import cloud
from cluster.host import until


class Pods(Case):
    def setUp(self):
        super().setUp()
        self.install()
        self.first = self.settled(3)
        self.writer = self.write()

    def test_upgrade(self):
        self.assertEqual(len({node["zone"] for node in self.first.values()}), 3)
        before = pods()
        # Some samples are in blocks from here on.
        ask("POST", f"{URL}/api/v1/admin/ship").raise_for_status()
        self.assertTrue(cloud.has_blocks(cloud.S3))

        limits = {"defaults": {"retention": "77d"}}
        self.install(limits=limits)
        told = f"{URL}/api/v1/status/runtimeinfo"
        until("limits are read again", lambda: re.search('"(77d|11w)"', ask("GET", told).text))
        self.assertEqual(pods(), before, "limits restart no pod")

        self.install(limits=limits, image={"tag": "next"}, config={"querier": {"timeout": "3m"}})
        self.assertFalse(set(pods().values()) & set(before.values()), "all pods are new")
        self.assertEqual(self.settled(3).keys(), self.first.keys(), "and the same nodes")
        self.check(self.writer)

    def test_five_pods_and_three_again(self):
        self.install(replicas=5)
        until(
            "all have partitions",
            lambda: all(n["partitions"] != "0" for n in self.settled(5).values()),
        )
        self.writer.goes_on()

        leaving = {pod: self.number(pod) for pod in ("varve-4", "varve-3")}
        for node in leaving.values():
            self.drain(node)
        self.install(replicas=3)
        for pod, node in leaving.items():
            kubectl("wait", "--for=delete", "--timeout=2m", f"pod/{pod}")
            self.assertIn("nothing is lost", self.forget(node))
            kubectl("delete", "pvc", f"data-{pod}")

        self.assertEqual(self.settled(3).keys(), self.first.keys())
        self.check(self.writer)

    def test_a_machine_is_lost_with_its_volume(self):
        node, machine = self.number("varve-1"), get("pod", "varve-1")["spec"]["nodeName"]
        self.kubelet.lose_machine(machine)
        self.addCleanup(self.kubelet.add_machine, machine, self.first[node]["zone"])
        self.writer.goes_on()
        until("the node is missed", lambda: self.nodes()[node]["state"] == "silent")

        kubectl("delete", "pvc", "data-varve-1", "--wait=false")
        kubectl("delete", "pod", "varve-1", "--force")
        self.assertIn("nothing is lost", self.forget(node))

        self.assertNotIn(node, self.settled(3))
        # The new node has to stand in for another now.
        kubectl("delete", "pod", "varve-2")
        self.settled(3)
        self.check(self.writer)

    def test_a_larger_volume(self):
        before, larger = pods(), {"size": "200Gi"}
        with self.assertRaisesRegex(RuntimeError, "updates to statefulset spec .* are forbidden"):
            self.install(volume=larger)

        patch = json.dumps({"spec": {"resources": {"requests": {"storage": "200Gi"}}}})
        kubectl("patch", "pvc", *(f"data-{pod}" for pod in before), "-p", patch)
        kubectl("delete", "statefulset", "varve", "--cascade=orphan")
        self.install(volume=larger)
        self.assertEqual(pods(), before, "no pod is restarted")

        self.install(volume=larger, replicas=4)
        sizes = [claim["status"]["capacity"]["storage"] for claim in get("pvc")["items"]]
        self.assertEqual(sizes, ["200Gi"] * 4)
        self.settled(4)
        self.check(self.writer)

    def drain(self, node):
        def is_empty():
            row = self.nodes()[node]
            return (row["partitions"], row["holds"]) == ("0", "0")

        self.varve("varve-0", "cluster", "drain", node)
        until(f"node {node} is empty", is_empty, seconds=600)

    def forget(self, node):
        return self.varve("varve-0", "cluster", "forget", node, "--yes")
