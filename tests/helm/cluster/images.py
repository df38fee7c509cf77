"""Container images as directories. The Varve image is exactly the Containerfile's last stage."""

import dataclasses
import functools
import json
import os
import pathlib
import shutil
import threading

from .certificates import CA_CERT
from .host import REPOSITORY, STATE

_pull_lock = threading.Lock()


@dataclasses.dataclass
class Image:
    root: pathlib.Path
    entrypoint: list = dataclasses.field(default_factory=list)
    environment: dict = dataclasses.field(default_factory=dict)
    user: str = "0:0"
    workdir: str = "/"

    def copy(self, source, target):
        """Copies a file into the image, or creates an empty directory if `source` is None."""
        path = self.root / target.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        if source:
            shutil.copy(source, path)
        else:
            path.mkdir()
        return path


def pull(reference):
    """Returns the image for the last path component of `reference`, for any registry and tag."""
    with _pull_lock:
        return _create_image(reference)


@functools.cache
def _create_image(reference):
    name = reference.rpartition("/")[2].partition(":")[0]
    image = Image(STATE / "images" / reference.replace(":", "@"))
    if name == "varve":
        _apply_containerfile(image)
    else:
        # Every other image contains one static binary with the same name as the image.
        image.entrypoint = [f"/bin/{name}"]
        image.copy(shutil.which(name), f"/bin/{name}")
        if name == "prometheus":
            image.workdir = "/prometheus"
    return image


def _apply_containerfile(image):
    build_outputs = {
        "/varve/target/dist/varve": os.environ["VARVE"],
        "/etc/ssl/certs/ca-certificates.crt": CA_CERT,
        "/empty": None,
        "/licenses": None,
    }
    _, stage = (REPOSITORY / "Containerfile").read_text().split("\nFROM scratch\n")
    for line in stage.splitlines():
        match line.split():
            case ["COPY", "--from=build", source, target]:
                image.copy(build_outputs[source], target)
            case ["COPY", "--from=build", owner, source, target]:
                ids = map(int, owner.removeprefix("--chown=").split(":"))
                os.chown(image.copy(build_outputs[source], target), *ids)
            case ["ENV", variable]:
                image.environment.update([variable.split("=", 1)])
            case ["USER", user]:
                image.user = user
            case ["WORKDIR", workdir]:
                image.workdir = workdir
            case ["ENTRYPOINT", *words]:
                image.entrypoint = json.loads(" ".join(words))
            case ["EXPOSE", *_] | ["#", *_] | []:
                pass
            case _:
                raise ValueError(f"unsupported Containerfile instruction: {line}")
