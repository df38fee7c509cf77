"""S3 (moto) and Azure's blobs (Azurite) behind a Service, with TLS.

Whoever reaches them has found a name by DNS and trusted an authority.
"""

import sys

import requests

from .certificates import AUTHORITY, issue
from .control_plane import apply
from .host import start, until
from .identities import azure_token
from .network import HOST

S3 = "https://cloud.default.svc"
AZURE = "https://cloud.default.svc:10000/devstoreaccount1"

# moto shakes hands while it accepts, so that a pod that goes just then would stop it for good. It
# takes the first part of a host's name for a bucket. And it looks whether an object is there and
# then writes it, which S3 does in one step.
_MOTO = """
import functools, os, ssl, threading
ssl.SSLContext.wrap_socket = functools.partialmethod(
    ssl.SSLContext.wrap_socket, do_handshake_on_connect=False)
os.environ["S3_IGNORE_SUBDOMAIN_BUCKETNAME"] = "true"
from moto.s3.responses import S3Response
from moto.server import main
lock, put = threading.Lock(), S3Response.put_object
def put_alone(self):
    with lock:
        return put(self)
S3Response.put_object = put_alone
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
    until("S3 answers", lambda: _ask("GET", S3))
    until("Azure answers", lambda: _ask("GET", f"{AZURE}?comp=list"))


def empty():
    """Leaves an empty bucket and an empty container, both named metrics."""
    _ask("POST", f"{S3}/moto-api/reset")
    _ask("PUT", f"{S3}/metrics")
    if "<Name>metrics<" in _ask("GET", f"{AZURE}?comp=list").text:
        _ask("DELETE", f"{AZURE}/metrics?restype=container")
    _ask("PUT", f"{AZURE}/metrics?restype=container")


def has_blocks(store):
    listing = "list-type=2" if store == S3 else "restype=container&comp=list"
    return ".parquet" in _ask("GET", f"{store}/metrics?{listing}").text


def _ask(method, url):
    headers = {"Authorization": f"Bearer {azure_token()}"} if url.startswith(AZURE) else {}
    answer = requests.request(method, url, headers=headers, verify=str(AUTHORITY), timeout=60)
    answer.raise_for_status()
    return answer
