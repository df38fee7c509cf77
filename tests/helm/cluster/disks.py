"""A simulated storage driver. Each claim gets an expandable tmpfs that is bound to one machine."""

from . import api
from .control_plane import apply
from .host import STATE, run

_DRIVER = "example.org/disks"


def create_storage_class():
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    apply(
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "disks", "annotations": default},
            "provisioner": _DRIVER,
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": True,
        }
    )


def directory(claim):
    return STATE / f"disk-{claim['metadata']['uid']}"


def provision(claim):
    """Creates the claim's volume after the scheduler selects a machine, or expands the volume."""
    machine = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node")
    size, disk = claim["spec"]["resources"]["requests"], directory(claim)
    option = f"size={size['storage'].removesuffix('i')}"
    if machine and not disk.exists():
        disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"{option},mode=755", "disk", disk)
        on_machine = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}
        spec = {
            "capacity": size,
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "local": {"path": str(disk)},
            "nodeAffinity": {
                "required": {"nodeSelectorTerms": [{"matchExpressions": [on_machine]}]}
            },
        }
        api.call("POST", "persistentvolumes", {"metadata": {"name": disk.name}, "spec": spec})
    elif claim["status"].get("capacity", size) != size:
        run("mount", "-o", f"remount,{option}", disk)
        api.call("PATCH", f"persistentvolumes/{disk.name}", {"spec": {"capacity": size}})
        status = f"{api.path('persistentvolumeclaims', claim)}/status"
        api.call("PATCH", status, {"status": {"capacity": size}})
