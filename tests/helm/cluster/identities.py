"""Who gives pods credentials: STS, the agent of EKS Pod Identity, Entra ID, Azure's IMDS."""

import base64
import http.server
import json
import ssl
import time
import urllib.parse

from .certificates import issue
from .host import background
from .network import HOST

PLAIN, ENCRYPTED = f"http://{HOST}:8081", f"https://{HOST}:8443"
# What a pod shows to prove who it is, in place of its service account's token.
PROOF = "proof-of-the-service-account"

_NEVER = "2100-01-01T00:00:00Z"
_ASSUMED_ROLE = f"""
<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
  <AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey>
  <SessionToken>c</SessionToken><Expiration>{_NEVER}</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""


def azure_token():
    """A JWT of which Azurite checks all but the signature."""
    now = int(time.time())
    claims = {"iss": "https://sts.windows.net/test/", "aud": "https://storage.azure.com"}
    parts = [{"alg": "none"}, claims | {"iat": now - 60, "nbf": now - 60, "exp": now + 3600}]
    return "".join(
        f"{base64.urlsafe_b64encode(json.dumps(p).encode()).decode().rstrip('=')}." for p in parts
    )


def start_identities():
    plain, encrypted = (
        http.server.ThreadingHTTPServer((HOST, port), _Issuer) for port in (8081, 8443)
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*issue("identities", f"IP:{HOST}"))
    encrypted.socket = context.wrap_socket(encrypted.socket, server_side=True)
    background(plain.serve_forever)
    background(encrypted.serve_forever)


class _Issuer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/v1/credentials":
            keys = {"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "c", "Expiration": _NEVER}
            self._answer(self.headers["Authorization"] == PROOF, json.dumps(keys))
        else:
            token = {"access_token": azure_token(), "expires_on": str(int(time.time()) + 3600)}
            self._answer(self.headers["Metadata"] == "true", json.dumps(token))

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        form = urllib.parse.parse_qs(body or urllib.parse.urlsplit(self.path).query)
        if form.get("Action") == ["AssumeRoleWithWebIdentity"]:
            self._answer(form["WebIdentityToken"] == [PROOF], _ASSUMED_ROLE)
        else:
            token = {"access_token": azure_token(), "expires_in": 3600}
            self._answer(form["client_assertion"] == [PROOF], json.dumps(token))

    def _answer(self, is_allowed, text):
        body = text.encode() if is_allowed else b""
        self.send_response(200 if is_allowed else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
