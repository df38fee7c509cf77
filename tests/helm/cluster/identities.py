"""Simulated credential providers: AWS STS, the EKS Pod Identity agent, Entra ID and Azure IMDS."""

import base64
import http.server
import json
import ssl
import time
import urllib.parse

from .certificates import issue
from .host import background
from .network import HOST

HTTP_URL, HTTPS_URL = f"http://{HOST}:8081", f"https://{HOST}:8443"
# The token with which pods authenticate, in place of a real service account token.
ACCOUNT_TOKEN = "proof-of-the-service-account"

_FAR_FUTURE = "2100-01-01T00:00:00Z"
_ASSUMED_ROLE = f"""
<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
  <AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey>
  <SessionToken>c</SessionToken><Expiration>{_FAR_FUTURE}</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""


def azure_token():
    """Returns an unsigned JWT. Azurite validates the claims but not the signature."""
    now = int(time.time())
    claims = {"iss": "https://sts.windows.net/test/", "aud": "https://storage.azure.com"}
    parts = [{"alg": "none"}, claims | {"iat": now - 60, "nbf": now - 60, "exp": now + 3600}]
    return "".join(
        f"{base64.urlsafe_b64encode(json.dumps(p).encode()).decode().rstrip('=')}." for p in parts
    )


def start_identities():
    http_server, https_server = (
        http.server.ThreadingHTTPServer((HOST, port), _CredentialHandler) for port in (8081, 8443)
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*issue("identities", f"IP:{HOST}"))
    https_server.socket = context.wrap_socket(https_server.socket, server_side=True)
    background(http_server.serve_forever)
    background(https_server.serve_forever)


class _CredentialHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/v1/credentials":
            keys = {
                "AccessKeyId": "a",
                "SecretAccessKey": "b",
                "Token": "c",
                "Expiration": _FAR_FUTURE,
            }
            self._respond(self.headers["Authorization"] == ACCOUNT_TOKEN, json.dumps(keys))
        else:
            token = {"access_token": azure_token(), "expires_on": str(int(time.time()) + 3600)}
            self._respond(self.headers["Metadata"] == "true", json.dumps(token))

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        form = urllib.parse.parse_qs(body or urllib.parse.urlsplit(self.path).query)
        if form.get("Action") == ["AssumeRoleWithWebIdentity"]:
            self._respond(form["WebIdentityToken"] == [ACCOUNT_TOKEN], _ASSUMED_ROLE)
        else:
            token = {"access_token": azure_token(), "expires_in": 3600}
            self._respond(form["client_assertion"] == [ACCOUNT_TOKEN], json.dumps(token))

    def _respond(self, is_allowed, text):
        body = text.encode() if is_allowed else b""
        self.send_response(200 if is_allowed else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
