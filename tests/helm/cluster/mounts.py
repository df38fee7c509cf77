"""What a pod's volumes and variables hold, by its manifest and the objects that it names."""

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
                raise ValueError(f"not known here: {other}")
        variables[variable["name"]] = value
    return variables


def expand(text, variables):
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


class Volume:
    def __init__(self, pod, spec, folder):
        self._pod, self._spec, self._files = pod, spec, None
        if claim := spec.get("persistentVolumeClaim"):
            folder = disks.folder(_get(pod, "persistentvolumeclaims", claim["claimName"]))
        self.folder = folder
        self.is_writable = bool(claim) or "emptyDir" in spec
        folder.mkdir(parents=True, exist_ok=True)
        if "emptyDir" in spec:
            folder.chmod(0o777)
        elif claim and (group := pod["spec"]["securityContext"].get("fsGroup")):
            os.chown(folder, -1, group)
            folder.chmod(0o2775)
        self.refresh()

    def refresh(self):
        """Changes all files at once, by one link, as the kubelet does."""
        if self.is_writable or (self._files and "kube-api-access" in self._spec["name"]):
            return
        sources = self._spec.get("projected", {}).get("sources", [self._spec])
        files = {name: data for s in sources for name, data in _files(self._pod, s).items()}
        if files == self._files:
            return
        self._files = files
        version = pathlib.Path(tempfile.mkdtemp(prefix="..", dir=self.folder))
        version.chmod(0o755)
        for name, data in files.items():
            (version / name).write_bytes(data)
            if not (self.folder / name).is_symlink():
                (self.folder / name).symlink_to(f"..data/{name}")
        (self.folder / "..next").symlink_to(version.name)
        (self.folder / "..next").replace(self.folder / "..data")


def _files(pod, source):
    match source:
        case {"configMap": {"name": name} as chosen}:
            data = _data(pod, "configmaps", name, chosen.get("optional"))
        case {"secret": {"secretName": name} as chosen} | {"secret": {"name": name} as chosen}:
            data = _data(pod, "secrets", name, chosen.get("optional"))
        case {"downwardAPI": {"items": items}}:
            return {i["path"]: _field(pod, i["fieldRef"]["fieldPath"]).encode() for i in items}
        case {"serviceAccountToken": {"path": path}}:
            account = f"serviceaccounts/{pod['spec']['serviceAccountName']}"
            token = api.call(
                "POST", f"namespaces/{pod['metadata']['namespace']}/{account}/token", {}
            )
            return {path: token["status"]["token"].encode()}
        case other:
            raise ValueError(f"not known here: {other}")
    return {i["path"]: data[i["key"]] for i in chosen["items"]} if "items" in chosen else data


def _get(pod, kind, name):
    return api.call("GET", f"namespaces/{pod['metadata']['namespace']}/{kind}/{name}")


def _data(pod, kind, name, optional=False):
    found = _get(pod, kind, name)
    if not found and not optional:
        raise FileNotFoundError(f"{kind}/{name}")
    decode = base64.b64decode if kind == "secrets" else str.encode
    return {key: decode(value) for key, value in (found or {}).get("data", {}).items()}


def _field(pod, path):
    """Such as status.podIP or metadata.labels['a']."""
    part, name, key = re.fullmatch(r"(\w+)\.(\w+)(?:\['(.+)'\])?", path).groups()
    return pod[part].get(name, {}).get(key, "") if key else pod[part][name]
