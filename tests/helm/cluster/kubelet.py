"""A simulated kubelet that runs the pods scheduled on six machines in three zones."""

import time

from . import api, disks
from .host import background
from .pod import Pod


class Kubelet:
    def __init__(self, network):
        self._network = network
        self._pods = {}
        # The pod name and exit status of each container that exited with a nonzero status.
        self.failures = []
        for number in range(6):
            self.add_machine(f"machine-{number}", f"zone-{'abc'[number % 3]}")
        background(self._loop)

    def add_machine(self, name, zone):
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        capacity = {"cpu": "8", "memory": "32Gi", "pods": "110"}
        status = {"capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
        api.call("POST", "nodes", {"metadata": {"name": name, "labels": labels}, "status": status})

    def fail_machine(self, name):
        """Removes a machine and kills its pods. Other machines cannot use its volumes."""
        api.call("DELETE", f"nodes/{name}")
        for pod in self._running_pods():
            if pod.manifest["spec"]["nodeName"] == name:
                pod.fail()

    def execute(self, name, *command):
        """Runs a command in a pod's first container, like `kubectl exec`."""
        return self.container(name).execute(*command)

    def container(self, name):
        """Returns the first container of a running pod."""
        for pod in self._running_pods():
            if pod.name == name and pod.containers:
                return pod.containers[0]
        raise RuntimeError(f"pod {name} is not running")

    def _running_pods(self):
        return [pod for pod in list(self._pods.values()) if pod.thread.is_alive()]

    def _loop(self):
        while True:
            self._network.update_dns(api.list_all("services"), api.list_all("endpoints"))
            for claim in api.list_all("persistentvolumeclaims"):
                disks.provision(claim)
            for manifest in api.list_all("pods"):
                uid = manifest["metadata"]["uid"]
                if uid not in self._pods and "nodeName" in manifest["spec"]:
                    self._pods[uid] = Pod(manifest, self._record_exit)
                if uid in self._pods and "deletionTimestamp" in manifest["metadata"]:
                    self._pods[uid].delete()
            time.sleep(1)

    def _record_exit(self, pod, status):
        if status != 0:
            self.failures.append((pod, status))
