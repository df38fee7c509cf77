"""The one authority that everybody in the cluster trusts."""

from .host import STATE, run

AUTHORITY = STATE / "ca.crt"
_KEY = STATE / "ca.key"
_NEW = "openssl req -x509 -days 1 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()


def issue(name, *names):
    """The files of a new certificate and its key, for names such as DNS:a or IP:127.0.0.1."""
    if not AUTHORITY.exists():
        run(*_NEW, "-subj", "/CN=authority", "-out", AUTHORITY, "-keyout", _KEY)
    certificate, key = STATE / f"{name}.crt", STATE / f"{name}.key"
    run(
        *_NEW,
        *("-subj", f"/CN={name}", "-CA", AUTHORITY, "-CAkey", _KEY),
        *("-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={','.join(names)}"),
        *("-out", certificate, "-keyout", key),
    )
    return certificate, key
