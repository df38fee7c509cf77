"""Images, as folders. Varve's is what the last stage of the Containerfile says, and no more."""

import dataclasses
import functools
import json
import os
import pathlib
import shutil
import threading

from .certificates import AUTHORITY
from .host import REPOSITORY, STATE

_pulling = threading.Lock()


@dataclasses.dataclass
class Image:
    root: pathlib.Path
    entrypoint: list = dataclasses.field(default_factory=list)
    environment: dict = dataclasses.field(default_factory=dict)
    user: str = "0:0"
    workdir: str = "/"

    def copy(self, source, target):
        """Puts a file there, or an empty folder if there is no source."""
        path = self.root / target.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        if source:
            shutil.copy(source, path)
        else:
            path.mkdir()
        return path


def pull(reference):
    """The image by the last part of its name, whatever its registry and tag are."""
    with _pulling:
        return _make(reference)


@functools.cache
def _make(reference):
    name = reference.rpartition("/")[2].partition(":")[0]
    image = Image(STATE / "images" / reference.replace(":", "@"))
    if name == "varve":
        _build(image)
    else:
        # The others are one static program each, of the same name.
        image.entrypoint = [f"/bin/{name}"]
        image.copy(shutil.which(name), f"/bin/{name}")
        if name == "prometheus":
            image.workdir = "/prometheus"
    return image


def _build(image):
    built = {
        "/varve/target/release/varve": os.environ["VARVE"],
        "/etc/ssl/certs/ca-certificates.crt": AUTHORITY,
        "/empty": None,
    }
    _, stage = (REPOSITORY / "Containerfile").read_text().split("\nFROM scratch\n")
    for line in stage.splitlines():
        match line.split():
            case ["COPY", "--from=build", source, target]:
                image.copy(built[source], target)
            case ["COPY", "--from=build", owner, source, target]:
                ids = map(int, owner.removeprefix("--chown=").split(":"))
                os.chown(image.copy(built[source], target), *ids)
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
                raise ValueError(f"Containerfile: not known here: {line}")
