"""Runs a container once with runc and executes the probes from its manifest.

The container's process is PID 1 of its own namespace and uses the image as its root file system. It
runs as the manifest's user, without capabilities and with the manifest's memory limit. Seccomp
profiles are not applied.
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
_SYSTEM_MOUNTS = [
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
        config = _oci_config(pod, spec, volumes, link)
        bundle.mkdir()
        (bundle / "config.json").write_text(json.dumps(config))
        log = f"{pod['metadata']['name']}.{spec['name']}"
        self.process = start(log, *_RUNC, "run", f"--bundle={bundle}", self._id)
        self._startup, self._liveness, self._readiness = (
            _Probe(spec, kind, link.address, initially_passing)
            for kind, initially_passing in [
                ("startup", False),
                ("liveness", True),
                ("readiness", False),
            ]
        )

    def probe(self):
        """Returns whether the container is ready, and kills it if its liveness probe fails."""
        if not self._startup.is_passing and not self._startup.poll():
            return False
        if not self._liveness.poll():
            self.signal("KILL")
        return self._readiness.poll()

    def execute(self, *command):
        return run(*_RUNC, "exec", self._id, *command)

    def signal(self, name):
        # `runc kill` fails if the container has just exited or has not started yet.
        while self.process.poll() is None:
            if start("runc", *_RUNC, "kill", self._id, name).wait() == 0:
                return
            time.sleep(0.1)


class _Probe:
    def __init__(self, container, kind, address, initially_passing):
        self._spec, self._address = container.get(f"{kind}Probe"), address
        self._ports = {
            port.get("name"): port["containerPort"] for port in container.get("ports", [])
        }
        self.is_passing = initially_passing or not self._spec
        self._failures = 0
        self._next_probe_at = time.monotonic() + (self._spec or {}).get("initialDelaySeconds", 0)

    def poll(self):
        if self._spec and time.monotonic() >= self._next_probe_at:
            self._next_probe_at = time.monotonic() + self._spec["periodSeconds"]
            self._failures = 0 if self._send_request() else self._failures + 1
            if self._failures == 0 or self._failures >= self._spec["failureThreshold"]:
                self.is_passing = self._failures == 0
        return self.is_passing

    def _send_request(self):
        get, timeout = self._spec["httpGet"], self._spec["timeoutSeconds"]
        endpoint = (self._address, self._ports.get(get["port"], get["port"]))
        if get["scheme"] == "HTTPS":
            # The kubelet accepts any server certificate and presents no client certificate.
            unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(*endpoint, timeout=timeout, context=unverified)
        else:
            connection = http.client.HTTPConnection(*endpoint, timeout=timeout)
        try:
            connection.request("GET", get["path"])
            return connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()


def _oci_config(pod, spec, volumes, link):
    """Returns the container's configuration in the format of the OCI runtime specification."""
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
            _bind(volume.directory / mount.get("subPath", ""), mount["mountPath"], is_writable)
        )
    # The test's `nice` value does not apply across cgroups, so convert it to CPU shares.
    resources = {"cpu": {"shares": round(1024 / 1.25 ** os.nice(0))}}
    if limit := spec["resources"].get("limits", {}).get("memory"):
        number, unit = re.fullmatch(r"(\d+)([MG])i", limit).groups()
        resources["memory"] = {"limit": int(number) << {"M": 20, "G": 30}[unit]}
    namespaces = [{"type": kind} for kind in ("pid", "mount", "uts", "ipc")]
    return {
        "ociVersion": "1.0.2",
        "hostname": pod["metadata"]["name"],
        "root": {
            "path": str(image.root),
            "readonly": security.get("readOnlyRootFilesystem", False),
        },
        "mounts": _SYSTEM_MOUNTS + binds,
        "process": {
            "args": [mounts.expand(arg, variables) for arg in command],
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
            "namespaces": namespaces + [{"type": "network", "path": str(link.namespace)}],
            "resources": resources,
        },
    }


def _bind(source, target, is_writable):
    options = ["bind", "rw" if is_writable else "ro"]
    return {"type": "bind", "source": str(source), "destination": target, "options": options}
