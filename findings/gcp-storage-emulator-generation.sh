#!/usr/bin/env bash
# gcp-storage-emulator 2026.7.19 (PyPI), a Google Cloud Storage emulator.
#
# Expected: An upload with ifGenerationMatch=0 fails with 412 if the object exists, as in Cloud
# Storage. A delete with an outdated generation fails in the same way.
#
# Observed: The emulator ignores the parameter. The upload returns 200 and replaces the object, and
# the delete removes it. Two writers that create a lock this way both acquire it.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check gcp-storage-emulator==2026.7.19

cat > check.py <<'PY'
import socket
import sys
import urllib.error
import urllib.request

from gcp_storage_emulator.server import create_server

with socket.socket() as probe:
    probe.bind(("127.0.0.1", 0))
    port = probe.getsockname()[1]


def send(method, path, body=None):
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}{path}", data=body, method=method, headers={"Content-Type": "text/plain"}
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, b""


server = create_server("127.0.0.1", port, in_memory=True, default_bucket="bucket")
server.start()
try:
    upload = "/upload/storage/v1/b/bucket/o?uploadType=media&name=lock"
    seen = [
        send("POST", upload + "&ifGenerationMatch=0", b"first")[0],
        send("POST", upload + "&ifGenerationMatch=0", b"second")[0],
        send("GET", "/storage/v1/b/bucket/o/lock?alt=media")[1],
        send("DELETE", "/storage/v1/b/bucket/o/lock?ifGenerationMatch=1")[0],
        send("GET", "/storage/v1/b/bucket/o/lock?alt=media")[0],
    ]
finally:
    server.stop()
print("first upload, if there is no object: ", seen[0])
print("second upload, if there is no object:", seen[1], "and the object is", seen[2].decode())
print("delete, if the generation is 1:      ", seen[3], "and a later read returns", seen[4])
sys.exit(0 if seen == [200, 200, b"second", 200, 404] else "the behavior has changed")
PY
env/bin/python check.py
