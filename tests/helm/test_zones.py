"""Tests that neither evictions, updates nor the loss of a zone stop a cluster in three zones."""

import collections
import threading

from case import ChartTestCase, evict, get, kubectl, pod_uids
from cluster import api
from cluster.host import background, wait_until

EXAMPLES = ("varve.yaml", "varve-zones.yaml")


def wait_for_budget():
    wait_until("a pod may be evicted", lambda: get("pdb", "varve")["status"]["disruptionsAllowed"])


def count_ready_pods():
    return sum(
        condition["type"] == "Ready" and condition["status"] == "True"
        for pod in api.list_all("namespaces/monitoring/pods?labelSelector=controller-revision-hash")
        if "deletionTimestamp" not in pod["metadata"]
        for condition in pod["status"].get("conditions", [])
    )


class Zones(ChartTestCase):
    def setUp(self):
        super().setUp()
        self.install(*EXAMPLES)
        self.initial_nodes = self.wait_for_healthy_cluster(5)
        self.pods_by_zone = collections.defaultdict(list)
        for node in self.initial_nodes.values():
            self.pods_by_zone[node["zone"]].append(node["name"])
        self.assertEqual(sorted(self.pods_by_zone), ["zone-a", "zone-b", "zone-c"])
        self.assertEqual(sorted(map(len, self.pods_by_zone.values())), [1, 2, 2])
        self.writer = self.start_writer()

    def test_evictions_stop_one_pod_at_a_time(self):
        victims = [pods[0] for pods in self.pods_by_zone.values()]
        for victim in victims:
            wait_for_budget()
            before = pod_uids()
            self.assertTrue(evict(victim))
            for other in before.keys() - {victim}:
                with self.assertRaisesRegex(RuntimeError, "disruption budget"):
                    evict(other)
            wait_until(
                f"{victim} is replaced",
                lambda pod=victim, old=before[victim]: pod_uids().get(pod, old) != old,
            )
        wait_for_budget()

        # The pods have new IP addresses, but the nodes keep their advertised addresses.
        nodes = self.wait_for_healthy_cluster(5)
        self.assertEqual(nodes.keys(), self.initial_nodes.keys())
        for node in nodes.values():
            self.assertEqual(node["address"], f"{node['name']}.varve-nodes.monitoring.svc:9095")
        self.verify(self.writer)

    def test_update_restarts_one_pod_at_a_time(self):
        before, counts, is_done = pod_uids(), set(), threading.Event()

        def watch():
            while not is_done.wait(1):
                counts.add(count_ready_pods())

        watcher = background(watch)
        self.addCleanup(watcher.join)
        self.addCleanup(is_done.set)
        self.install(*EXAMPLES, image={"tag": "next"})

        self.assertFalse(set(pod_uids().values()) & set(before.values()))
        self.assertEqual(min(counts.copy()), 4)
        self.assertEqual(self.wait_for_healthy_cluster(5).keys(), self.initial_nodes.keys())
        self.verify(self.writer)

    def test_pods_of_a_lost_zone_are_replaced_in_other_zones(self):
        # The commands of the test run in varve-0.
        zone, lost_pods = next(
            (zone, pods)
            for zone, pods in self.pods_by_zone.items()
            if len(pods) == 2 and "varve-0" not in pods
        )
        for machine in get("nodes", "-l", f"topology.kubernetes.io/zone={zone}")["items"]:
            self.kubelet.fail_machine(machine["metadata"]["name"])
            self.addCleanup(self.kubelet.add_machine, machine["metadata"]["name"], zone)
        self.writer.wait_for_progress()
        wait_until(
            "two nodes are reported as down",
            lambda: [node["state"] for node in self.nodes().values()].count("down") == 2,
        )

        for pod in lost_pods:
            kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
            kubectl("delete", "pod", pod, "--force", "--ignore-not-found")

        nodes = self.wait_for_healthy_cluster(5)
        self.assertNotIn(zone, {node["zone"] for node in nodes.values()})
        self.verify(self.writer)


class Addresses(ChartTestCase):
    def test_switch_from_ip_addresses_to_names_keeps_nodes_and_volumes(self):
        def claims():
            return {claim["metadata"]["uid"] for claim in get("pvc")["items"]}

        # The pods advertise their IP addresses, as with the chart of release 0.1.0.
        self.install(env=[{"name": "VARVE_ADVERTISE_ADDRESS", "value": ""}])
        initial_nodes, initial_claims = self.wait_for_healthy_cluster(3), claims()
        self.assertTrue(all(node["address"].startswith("10.") for node in initial_nodes.values()))
        writer = self.start_writer()

        self.install(zoneFromNode=True)
        nodes = self.wait_for_healthy_cluster(3)
        self.assertTrue(all(node["address"].startswith("varve-") for node in nodes.values()))
        self.assertEqual((nodes.keys(), claims()), (initial_nodes.keys(), initial_claims))
        self.verify(writer)
