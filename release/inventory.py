"""Writes the license notices and the CycloneDX SBOM of one release binary.

Usage: inventory.py VERSION RUST_TARGET LICENSES_DIRECTORY SBOM_FILE

Both list the same components. Run this script in the root of the repository.
"""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

LICENSE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright|notice)(?!.*\.rs$)", re.IGNORECASE)
COMMON_LICENSES = Path("/usr/share/common-licenses")


def output(*command):
    return subprocess.check_output(command, text=True).strip()


def component(ecosystem, name, version, license_expression):
    return {
        "type": "library",
        "name": name,
        "version": version,
        "purl": f"pkg:{ecosystem}/{quote(name)}@{quote(version)}",
        # Old crates separate alternative licenses with a slash.
        "licenses": [{"expression": re.sub(" ?/ ?", " OR ", license_expression)}],
    }


def crate_notice(crate):
    """Returns the license files of a crate, including the files of its vendored C libraries."""
    root = Path(crate["manifest_path"]).parent
    files = sorted(f for f in root.rglob("*") if f.is_file() and LICENSE_FILE.match(f.name))
    texts = [f"--- {f.relative_to(root)}\n\n{f.read_text(errors='replace')}" for f in files]
    authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
    fallback = f"Copyright {authors}. This directory contains the standard text of the license."
    heading = f"=== {crate['name']} {crate['version']} ({crate['license']})"
    return "\n\n".join([heading, *(texts or [fallback])]) + "\n\n"


def crates(target, licenses):
    """Lists the linked crates. Cargo.lock also has crates for tests and for other platforms."""
    tree = output(
        "cargo", "tree", "--locked", "--package=varve", f"--target={target}",
        "--edges=normal,no-proc-macro", "--prefix=none",
    )
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = output(
        "cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}"
    )
    with (licenses / "crates.txt").open("w") as notices:
        for crate in json.loads(metadata)["packages"]:
            if crate["source"] and (crate["name"], f"v{crate['version']}") in linked:
                notices.write(crate_notice(crate))
                yield component("cargo", crate["name"], crate["version"], crate["license"])


def web_ui(licenses):
    shutil.copy("ui/dist/licenses.txt", licenses / "web-ui.txt")
    for path, package in json.loads(Path("ui/package-lock.json").read_text())["packages"].items():
        if path and not package.get("dev") and not package.get("optional"):
            name = path.rpartition("node_modules/")[2]
            yield component("npm", name, package["version"], package["license"])


def rust_library(licenses):
    docs = Path(output("rustc", "--print=sysroot"), "share/doc/rust")
    shutil.copy(docs / "COPYRIGHT-library.html", licenses / "rust-std.html")
    for name in ["Apache-2.0.txt", "MIT.txt"]:
        shutil.copy(docs / "licenses" / name, licenses)
    version = output("rustc", "--version").split()[1]
    yield component("generic", "rust-std", version, "MIT OR Apache-2.0")


def system_packages(target, licenses):
    """Lists the statically linked C libraries, and the CA certificates of the image."""
    compiler = target.replace("-unknown", "") + "-gcc"
    distribution = output("sh", "-c", ". /etc/os-release && echo $ID")
    for path, license_expression in [
        (output(compiler, "-print-file-name=libc.a"), "LGPL-2.1-or-later"),
        (output(compiler, "-print-libgcc-file-name"), "GPL-3.0-or-later WITH GCC-exception-3.1"),
        ("/usr/share/ca-certificates/mozilla", "MPL-2.0"),
    ]:
        package = output("dpkg-query", "--search", Path(path).resolve()).partition(": ")[0]
        version = output("dpkg-query", "--show", "--showformat=${Version}", package)
        name = package.partition(":")[0]
        shutil.copy(f"/usr/share/doc/{name}/copyright", licenses / f"{name}.txt")
        yield component(f"deb/{distribution}", name, version, license_expression)
    for name in ["LGPL-2.1", "GPL-3", "MPL-2.0"]:
        shutil.copy(COMMON_LICENSES / name, licenses / f"{name}.txt")


def main(version, target, licenses, sbom):
    licenses = Path(licenses)
    varve = component("generic", "varve", version, "Apache-2.0") | {"type": "application"}
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": varve},
        "components": [
            *crates(target, licenses),
            *web_ui(licenses),
            *rust_library(licenses),
            *system_packages(target, licenses),
        ],
    }
    Path(sbom).write_text(json.dumps(document, indent=2) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
