"""One run of a container, by runc, with the probes of its manifest.

It is process 1 of its own namespace, in the root of its image, as the user that the manifest
names, without capabilities, and within its limit of memory. Seccomp profiles are left out.
"""

import http.client
import json
import os
import re
import ssl
import time
import uuid

from . import images, mounts, network
from .host import STATE, run, start

_RUNC = ("runc", f"--root={STATE / 'runc'}")
_SYSTEM = [
    {"destination": "/proc", "type": "proc"},
    {"destination": "/dev", "type": "tmpfs", "options": ["mode=755"]},
    {"destination": "/sys", "type": "sysfs", "options": ["ro"]},
    {"destination": "/sys/fs/cgroup", "type": "cgroup", "options": ["ro"]},
]


class Container:
    def __init__(self, pod, spec, volumes, link):
        self.spec = spec
        self._id = f"varve-test-{uuid.uuid4().hex}"
        bundle = STATE / self._id
        config = _config(pod, spec, volumes, link)
        bundle.mkdir()
        (bundle / "config.json").write_text(json.dumps(config))
        log = f"{pod['metadata']['name']}.{spec['name']}"
        self.process = start(log, *_RUNC, "run", f"--bundle={bundle}", self._id)
        self._startup, self._liveness, self._readiness = (
            _Probe(spec, kind, link.address, at_first)
            for kind, at_first in [("startup", False), ("liveness", True), ("readiness", False)]
        )

    def probe(self):
        """Whether it is ready. One that is not alive is killed."""
        if not self._startup.holds and not self._startup.look():
            return False
        if not self._liveness.look():
            self.signal("KILL")
        return self._readiness.look()

    def execute(self, *command):
        return run(*_RUNC, "exec", self._id, *command)

    def signal(self, name):
        # This fails if it has just ended, or not begun yet.
        while self.process.poll() is None:
            if start("runc", *_RUNC, "kill", self._id, name).wait() == 0:
                return
            time.sleep(0.1)


class _Probe:
    def __init__(self, container, kind, address, at_first):
        self._spec, self._address = container.get(f"{kind}Probe"), address
        self._ports = {
            port.get("name"): port["containerPort"] for port in container.get("ports", [])
        }
        self.holds = at_first or not self._spec
        self._failures = 0
        self._due = time.monotonic() + (self._spec or {}).get("initialDelaySeconds", 0)

    def look(self):
        if self._spec and time.monotonic() >= self._due:
            self._due = time.monotonic() + self._spec["periodSeconds"]
            self._failures = 0 if self._answers() else self._failures + 1
            if self._failures == 0 or self._failures >= self._spec["failureThreshold"]:
                self.holds = self._failures == 0
        return self.holds

    def _answers(self):
        get, timeout = self._spec["httpGet"], self._spec["timeoutSeconds"]
        where = (self._address, self._ports.get(get["port"], get["port"]))
        if get["scheme"] == "HTTPS":
            # The kubelet takes any certificate, and shows none.
            anybody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(*where, timeout=timeout, context=anybody)
        else:
            connection = http.client.HTTPConnection(*where, timeout=timeout)
        try:
            connection.request("GET", get["path"])
            return connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()


def _config(pod, spec, volumes, link):
    """The container in the terms of the OCI runtime specification."""
    image = images.pull(spec["image"])
    security = pod["spec"]["securityContext"] | spec.get("securityContext", {})
    user, group = map(int, image.user.split(":"))
    variables = image.environment | mounts.environment(pod, spec)
    command = spec.get("command", image.entrypoint) + spec.get("args", [])
    binds = [
        _bind(network.resolver(pod["metadata"]["namespace"]), "/etc/resolv.conf", False),
        _bind(link.hosts(pod["metadata"]["name"]), "/etc/hosts", False),
    ]
    for mount in sorted(spec.get("volumeMounts", []), key=lambda mount: mount["mountPath"]):
        volume = volumes[mount["name"]]
        is_writable = volume.is_writable and not mount.get("readOnly")
        binds.append(
            _bind(volume.folder / mount.get("subPath", ""), mount["mountPath"], is_writable)
        )
    # A control group of its own would escape from `nice`.
    resources = {"cpu": {"shares": round(1024 / 1.25 ** os.nice(0))}}
    if limit := spec["resources"].get("limits", {}).get("memory"):
        number, unit = re.fullmatch(r"(\d+)([MG])i", limit).groups()
        resources["memory"] = {"limit": int(number) << {"M": 20, "G": 30}[unit]}
    own = [{"type": kind} for kind in ("pid", "mount", "uts", "ipc")]
    return {
        "ociVersion": "1.0.2",
        "hostname": pod["metadata"]["name"],
        "root": {
            "path": str(image.root),
            "readonly": security.get("readOnlyRootFilesystem", False),
        },
        "mounts": _SYSTEM + binds,
        "process": {
            "args": [mounts.expand(word, variables) for word in command],
            "env": [f"{name}={value}" for name, value in variables.items()],
            "cwd": spec.get("workingDir", image.workdir),
            "user": {
                "uid": security.get("runAsUser", user),
                "gid": security.get("runAsGroup", group),
                "additionalGids": [security["fsGroup"]] if "fsGroup" in security else [],
            },
            "capabilities": {},
            "noNewPrivileges": not security.get("allowPrivilegeEscalation", True),
        },
        "linux": {
            "namespaces": own + [{"type": "network", "path": str(link.namespace)}],
            "resources": resources,
        },
    }


def _bind(source, target, is_writable):
    options = ["bind", "rw" if is_writable else "ro"]
    return {"type": "bind", "source": str(source), "destination": target, "options": options}
