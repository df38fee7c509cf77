"""Emulators for S3 (moto) and Azure Blob Storage (Azurite), behind a Service with TLS.

A pod can reach them only if DNS resolution and its CA certificates work.
"""

import re
import sys

import requests

from .certificates import CA_CERT, issue
from .control_plane import apply
from .host import start, wait_until
from .identities import azure_token
from .network import HOST

S3 = "https://cloud.default.svc"
AZURE = "https://cloud.default.svc:10000/devstoreaccount1"

# Starts moto with three workarounds:
# - moto performs the TLS handshake in its accept loop, so a pod that disappears during a handshake
#   would block it forever.
# - moto treats the first label of the host name as a bucket name.
# - moto's conditional PUT checks for the object and then writes it, whereas S3's is atomic.
_MOTO = """
import functools, os, ssl, threading
ssl.SSLContext.wrap_socket = functools.partialmethod(
    ssl.SSLContext.wrap_socket, do_handshake_on_connect=False)
os.environ["S3_IGNORE_SUBDOMAIN_BUCKETNAME"] = "true"
from moto.s3.responses import S3Response
from moto.server import main
lock, put = threading.Lock(), S3Response.put_object
def locked_put(self):
    with lock:
        return put(self)
S3Response.put_object = locked_put
main()
"""


def start_cloud():
    certificate, key = issue("cloud", "DNS:cloud.default.svc")
    start("s3", sys.executable, "-c", _MOTO, "-H", HOST, "-p", 443, "-c", certificate, "-k", key)
    start(
        *("azure", "azurite-blob", "--blobHost", HOST, "--cert", certificate, "--key", key),
        *("--oauth", "basic", "--inMemoryPersistence", "--disableTelemetry"),
        *("--disableProductStyleUrl", "--skipApiVersionCheck"),
    )
    labels = {"kubernetes.io/service-name": "cloud"}
    meta = {"name": "cloud", "namespace": "default", "labels": labels}
    ports = [{"name": "s3", "port": 443}, {"name": "azure", "port": 10000}]
    apply(
        {"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": {"ports": ports}},
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": meta,
            "addressType": "IPv4",
            "endpoints": [{"addresses": [HOST]}],
            "ports": ports,
        },
    )
    wait_until("the S3 emulator is ready", lambda: _request("GET", S3))
    wait_until("the Azure emulator is ready", lambda: _request("GET", f"{AZURE}?comp=list"))


def reset_buckets():
    """Recreates an empty S3 bucket and an empty Azure container, both named `metrics`."""
    _request("POST", f"{S3}/moto-api/reset")
    _request("PUT", f"{S3}/metrics")
    if "<Name>metrics<" in _request("GET", f"{AZURE}?comp=list").text:
        _request("DELETE", f"{AZURE}/metrics?restype=container")
    _request("PUT", f"{AZURE}/metrics?restype=container")


def create_bucket(bucket):
    _request("PUT", f"{S3}/{bucket}")


def empty_bucket(bucket):
    """Deletes all objects of an S3 bucket."""
    listing = f"{S3}/{bucket}?list-type=2"
    while keys := re.findall("<Key>.*?</Key>", _request("GET", listing).text):
        objects = "".join(f"<Object>{key}</Object>" for key in keys)
        _request("POST", f"{S3}/{bucket}?delete", f"<Delete>{objects}</Delete>")


def upload(bucket, directory):
    """Creates an S3 bucket with the files below `directory`."""
    create_bucket(bucket)
    for path in directory.rglob("*"):
        if path.is_file():
            _request("PUT", f"{S3}/{bucket}/{path.relative_to(directory)}", path.read_bytes())


def has_blocks(store):
    listing = "list-type=2" if store == S3 else "restype=container&comp=list"
    return ".parquet" in _request("GET", f"{store}/metrics?{listing}").text


def _request(method, url, body=None):
    headers = {"Authorization": f"Bearer {azure_token()}"} if url.startswith(AZURE) else {}
    response = requests.request(
        method, url, data=body, headers=headers, verify=str(CA_CERT), timeout=60
    )
    response.raise_for_status()
    return response
