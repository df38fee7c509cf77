"""The lifecycle of a pod, from scheduling until it completes, is deleted or its machine fails."""

import contextlib
import datetime
import subprocess
import threading
import time

from . import api
from .container import Container
from .host import STATE, background
from .mounts import Volume
from .network import Link


class Pod:
    def __init__(self, manifest, on_exit):
        """Starts the pod. Calls `on_exit(pod_name, status)` whenever a container exits."""
        self.manifest, self._on_exit = manifest, on_exit
        self.name, self._uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        self.containers, self._volumes, self._reported_readiness = [], {}, None
        self._stopping, self._machine_failed = threading.Event(), False
        self._link = Link()
        manifest["status"]["podIP"] = self._link.address
        self.thread = background(self._run)

    def delete(self):
        self._stopping.set()

    def fail(self):
        """Simulates a machine failure: kills all containers without closing their connections."""
        self._machine_failed = True
        self._stopping.set()
        self.thread.join()

    def _run(self):
        while not self.containers and not self._stopping.wait(0.2):
            # Retry until all referenced ConfigMaps and Secrets exist.
            with contextlib.suppress(FileNotFoundError):
                self._start_containers()
        if self.containers and self.manifest["spec"]["restartPolicy"] == "Never":
            self._run_to_completion()
            return
        while not self._stopping.is_set():
            self._sync()
            self._stopping.wait(1)
        if self._machine_failed:
            self._link.delete()
            for container in self.containers:
                container.signal("KILL")
                container.process.wait()
            # In a real cluster, the node controller marks the pod as not ready after about 50 s.
            self._report_readiness(False)
            return
        for thread in [background(lambda c=c: self._stop(c)) for c in self.containers]:
            thread.join()
        self._link.delete()
        self._confirm_deletion()

    def _confirm_deletion(self):
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self._uid}}
        api.call("DELETE", api.path("pods", self.manifest), options)

    def _run_to_completion(self):
        self._report_readiness(True)
        for container in self.containers:
            while container.process.poll() is None:
                if self._stopping.wait(0.2):
                    container.signal("KILL")
        statuses = [container.process.wait() for container in self.containers]
        for status in statuses:
            self._on_exit(self.name, status)
        self._link.delete()
        status = {"phase": "Failed" if any(statuses) else "Succeeded"}
        api.call("PATCH", f"{api.path('pods', self.manifest)}/status", {"status": status})
        if self._stopping.is_set():
            self._confirm_deletion()

    def _start_containers(self):
        spec = self.manifest["spec"]
        self._volumes = {
            volume["name"]: Volume(self.manifest, volume, STATE / self._uid / volume["name"])
            for volume in spec["volumes"]
        }
        for container in spec.get("initContainers", []):
            self._on_exit(self.name, self._start(container).process.wait())
        self.containers = [self._start(container) for container in spec["containers"]]

    def _start(self, spec):
        return Container(self.manifest, spec, self._volumes, self._link)

    def _sync(self):
        for volume in self._volumes.values():
            with contextlib.suppress(FileNotFoundError):
                volume.refresh()
        for index, container in enumerate(self.containers):
            if (status := container.process.poll()) is not None:
                self._on_exit(self.name, status)
                self._report_readiness(False)
                time.sleep(3)
                self.containers[index] = self._start(container.spec)
        self._report_readiness(all([container.probe() for container in self.containers]))

    def _stop(self, container):
        hook = container.spec.get("lifecycle", {}).get("preStop")
        pre_stop_delay = hook["sleep"]["seconds"] if hook else 0
        time.sleep(pre_stop_delay)
        container.signal("TERM")
        try:
            container.process.wait(
                self.manifest["spec"]["terminationGracePeriodSeconds"] - pre_stop_delay
            )
        except subprocess.TimeoutExpired:
            container.signal("KILL")
        self._on_exit(self.name, container.process.wait())

    def _report_readiness(self, is_ready):
        if self._reported_readiness == is_ready:
            return
        self._reported_readiness = is_ready
        now = datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="seconds")
        status = {
            "phase": "Running",
            "podIP": self._link.address,
            "podIPs": [{"ip": self._link.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}],
        }
        api.call("PATCH", f"{api.path('pods', self.manifest)}/status", {"status": status})
