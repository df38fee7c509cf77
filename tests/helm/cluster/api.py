"""A Kubernetes API client for the simulated components, which poll too often to use kubectl."""

import secrets

import requests

from .certificates import CA_CERT
from .network import HOST

URL = f"https://{HOST}:6443"
TOKEN = secrets.token_hex()

_session = requests.Session()


def call(method, path, body=None):
    """Returns the response for a path under /api/v1, or None if the status is 404 or 409."""
    kind = "merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
    url = f"{URL}/api/v1/{path}"
    response = _session.request(method, url, json=body, headers=headers, verify=str(CA_CERT))
    if response.status_code in (404, 409):
        return None
    if not response.ok:
        raise RuntimeError(f"{method} {path}: {response.text}")
    return response.json()


def list_all(kind):
    return call("GET", kind)["items"]


def path(kind, item):
    return f"namespaces/{item['metadata']['namespace']}/{kind}/{item['metadata']['name']}"
