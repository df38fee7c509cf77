"""The API server, for the stand-ins, which ask too often to start kubectl each time."""

import secrets

import requests

from .certificates import AUTHORITY
from .network import HOST

URL = f"https://{HOST}:6443"
TOKEN = secrets.token_hex()

_session = requests.Session()


def call(method, path, body=None):
    """The answer to a request below /api/v1, or None if the object is gone or another by now."""
    kind = "merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
    url = f"{URL}/api/v1/{path}"
    answer = _session.request(method, url, json=body, headers=headers, verify=str(AUTHORITY))
    if answer.status_code in (404, 409):
        return None
    if not answer.ok:
        raise RuntimeError(f"{method} {path}: {answer.text}")
    return answer.json()


def every(kind):
    return call("GET", kind)["items"]


def path(kind, item):
    return f"namespaces/{item['metadata']['namespace']}/{kind}/{item['metadata']['name']}"
