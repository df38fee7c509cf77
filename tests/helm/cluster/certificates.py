"""The certificate authority that all components of the cluster trust."""

from .host import STATE, run

CA_CERT = STATE / "ca.crt"
_CA_KEY = STATE / "ca.key"
_NEW_CERTIFICATE = (
    "openssl req -x509 -days 1 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
)


def issue(name, *alt_names):
    """Returns the paths of a new certificate and key for names such as DNS:a or IP:127.0.0.1."""
    if not CA_CERT.exists():
        # Since Python 3.13, a TLS client rejects an authority that declares no key usage.
        authority = ["-subj", "/CN=authority", "-addext", "keyUsage=critical,keyCertSign"]
        run(*_NEW_CERTIFICATE, *authority, "-out", CA_CERT, "-keyout", _CA_KEY)
    certificate, key = STATE / f"{name}.crt", STATE / f"{name}.key"
    run(
        *_NEW_CERTIFICATE,
        *("-subj", f"/CN={name}", "-CA", CA_CERT, "-CAkey", _CA_KEY),
        *(
            "-addext",
            "basicConstraints=CA:FALSE",
            "-addext",
            f"subjectAltName={','.join(alt_names)}",
        ),
        *("-out", certificate, "-keyout", key),
    )
    return certificate, key
