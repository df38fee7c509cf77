"""The life of one pod on its machine, from its binding until it is deleted or the machine lost."""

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
    def __init__(self, manifest, on_end):
        """`on_end` is told the pod's name and the status of each container that ends."""
        self.manifest, self._on_end = manifest, on_end
        self.name, self._uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        self.containers, self._volumes, self._reported = [], {}, None
        self._ending, self._is_lost = threading.Event(), False
        self._link = Link()
        manifest["status"]["podIP"] = self._link.address
        self.thread = background(self._live)

    def delete(self):
        self._ending.set()

    def lose(self):
        """No process gets to say goodbye, and no connection is closed."""
        self._is_lost = True
        self._ending.set()
        self.thread.join()

    def _live(self):
        while not self.containers and not self._ending.wait(0.2):
            # It waits for the ConfigMaps and Secrets that it names.
            with contextlib.suppress(FileNotFoundError):
                self._begin()
        while not self._ending.is_set():
            self._tend()
            self._ending.wait(1)
        if self._is_lost:
            self._link.cut()
            for container in self.containers:
                container.signal("KILL")
                container.process.wait()
            # The node controller would, after some fifty seconds.
            self._report(False)
            return
        for stopping in [background(lambda c=c: self._stop(c)) for c in self.containers]:
            stopping.join()
        self._link.cut()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self._uid}}
        api.call("DELETE", api.path("pods", self.manifest), options)

    def _begin(self):
        spec = self.manifest["spec"]
        self._volumes = {
            volume["name"]: Volume(self.manifest, volume, STATE / self._uid / volume["name"])
            for volume in spec["volumes"]
        }
        for container in spec.get("initContainers", []):
            self._on_end(self.name, self._start(container).process.wait())
        self.containers = [self._start(container) for container in spec["containers"]]

    def _start(self, spec):
        return Container(self.manifest, spec, self._volumes, self._link)

    def _tend(self):
        for volume in self._volumes.values():
            with contextlib.suppress(FileNotFoundError):
                volume.refresh()
        for index, container in enumerate(self.containers):
            if (status := container.process.poll()) is not None:
                self._on_end(self.name, status)
                self._report(False)
                time.sleep(3)
                self.containers[index] = self._start(container.spec)
        self._report(all([container.probe() for container in self.containers]))

    def _stop(self, container):
        hook = container.spec.get("lifecycle", {}).get("preStop")
        pause = hook["sleep"]["seconds"] if hook else 0
        time.sleep(pause)
        container.signal("TERM")
        try:
            container.process.wait(self.manifest["spec"]["terminationGracePeriodSeconds"] - pause)
        except subprocess.TimeoutExpired:
            container.signal("KILL")
        self._on_end(self.name, container.process.wait())

    def _report(self, is_ready):
        if self._reported == is_ready:
            return
        self._reported = is_ready
        now = datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="seconds")
        status = {
            "phase": "Running",
            "podIP": self._link.address,
            "podIPs": [{"ip": self._link.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}],
        }
        api.call("PATCH", f"{api.path('pods', self.manifest)}/status", {"status": status})
