"""Six machines in three zones, and the loop that runs what the scheduler gives them."""

import time

from . import api, disks
from .host import background
from .pod import Pod


class Kubelet:
    def __init__(self, network):
        self._network = network
        self._pods = {}
        # Pods of which a container has ended with another status than 0, and that status.
        self.failures = []
        for number in range(6):
            self.add_machine(f"machine-{number}", f"zone-{'abc'[number % 3]}")
        background(self._loop)

    def add_machine(self, name, zone):
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        room = {"cpu": "8", "memory": "32Gi", "pods": "110"}
        status = {"capacity": room, "conditions": [{"type": "Ready", "status": "True"}]}
        api.call("POST", "nodes", {"metadata": {"name": name, "labels": labels}, "status": status})

    def lose_machine(self, name):
        """Its pods end at once, and its volumes are of no use to others."""
        api.call("DELETE", f"nodes/{name}")
        for pod in self._running():
            if pod.manifest["spec"]["nodeName"] == name:
                pod.lose()

    def execute(self, name, *command):
        """In place of `kubectl exec`."""
        for pod in self._running():
            if pod.name == name and pod.containers:
                return pod.containers[0].execute(*command)
        raise RuntimeError(f"no pod {name} runs")

    def _running(self):
        return [pod for pod in list(self._pods.values()) if pod.thread.is_alive()]

    def _loop(self):
        while True:
            self._network.name(api.every("services"))
            for claim in api.every("persistentvolumeclaims"):
                disks.provide(claim)
            for manifest in api.every("pods"):
                uid = manifest["metadata"]["uid"]
                if uid not in self._pods and "nodeName" in manifest["spec"]:
                    self._pods[uid] = Pod(manifest, self._ended)
                if uid in self._pods and "deletionTimestamp" in manifest["metadata"]:
                    self._pods[uid].delete()
            time.sleep(1)

    def _ended(self, pod, status):
        if status != 0:
            self.failures.append((pod, status))
