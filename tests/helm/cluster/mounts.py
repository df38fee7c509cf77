"""Builds a pod's volumes and environment from its manifest, ConfigMaps and Secrets."""

import base64
import os
import pathlib
import re
import tempfile

from . import api, disks
from .network import HOST


def environment(pod, container):
    variables = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "6443"}
    for source in container.get("envFrom", []):
        secret = _data(pod, "secrets", source["secretRef"]["name"])
        variables |= {name: value.decode() for name, value in secret.items()}
    for variable in container.get("env", []):
        match variable.get("valueFrom"):
            case None:
                value = expand(variable.get("value", ""), variables)
            case {"fieldRef": {"fieldPath": path}}:
                value = _field(pod, path)
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = _data(pod, "secrets", name)[key].decode()
            case other:
                raise ValueError(f"unsupported valueFrom source: {other}")
        variables[variable["name"]] = value
    return variables


def expand(text, variables):
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


class Volume:
    def __init__(self, pod, spec, directory):
        self._pod, self._spec, self._files = pod, spec, None
        if claim := spec.get("persistentVolumeClaim"):
            directory = disks.directory(_get(pod, "persistentvolumeclaims", claim["claimName"]))
        self.directory = directory
        self.is_writable = bool(claim) or "emptyDir" in spec
        directory.mkdir(parents=True, exist_ok=True)
        if "emptyDir" in spec:
            directory.chmod(0o777)
        elif claim and (group := pod["spec"]["securityContext"].get("fsGroup")):
            os.chown(directory, -1, group)
            directory.chmod(0o2775)
        self.refresh()

    def refresh(self):
        """Updates all files atomically by replacing one symlink, as the kubelet does."""
        if self.is_writable or (self._files and "kube-api-access" in self._spec["name"]):
            return
        sources = self._spec.get("projected", {}).get("sources", [self._spec])
        files = {name: data for s in sources for name, data in _files(self._pod, s).items()}
        if files == self._files:
            return
        self._files = files
        version = pathlib.Path(tempfile.mkdtemp(prefix="..", dir=self.directory))
        version.chmod(0o755)
        for name, data in files.items():
            (version / name).write_bytes(data)
            if not (self.directory / name).is_symlink():
                (self.directory / name).symlink_to(f"..data/{name}")
        (self.directory / "..next").symlink_to(version.name)
        (self.directory / "..next").replace(self.directory / "..data")


def _files(pod, source):
    match source:
        case {"configMap": {"name": name} as selection}:
            data = _data(pod, "configmaps", name, selection.get("optional"))
        case {"secret": {"secretName": name} as selection} | {
            "secret": {"name": name} as selection
        }:
            data = _data(pod, "secrets", name, selection.get("optional"))
        case {"downwardAPI": {"items": items}}:
            return {i["path"]: _field(pod, i["fieldRef"]["fieldPath"]).encode() for i in items}
        case {"serviceAccountToken": {"path": path}}:
            account = f"serviceaccounts/{pod['spec']['serviceAccountName']}"
            token = api.call(
                "POST", f"namespaces/{pod['metadata']['namespace']}/{account}/token", {}
            )
            return {path: token["status"]["token"].encode()}
        case other:
            raise ValueError(f"unsupported volume source: {other}")
    return {i["path"]: data[i["key"]] for i in selection["items"]} if "items" in selection else data


def _get(pod, kind, name):
    return api.call("GET", f"namespaces/{pod['metadata']['namespace']}/{kind}/{name}")


def _data(pod, kind, name, optional=False):
    resource = _get(pod, kind, name)
    if not resource and not optional:
        raise FileNotFoundError(f"{kind}/{name}")
    decode = base64.b64decode if kind == "secrets" else str.encode
    return {key: decode(value) for key, value in (resource or {}).get("data", {}).items()}


def _field(pod, path):
    """Returns the pod field at a path such as status.podIP or metadata.labels['a']."""
    part, name, key = re.fullmatch(r"(\w+)\.(\w+)(?:\['(.+)'\])?", path).groups()
    return pod[part].get(name, {}).get(key, "") if key else pod[part][name]
