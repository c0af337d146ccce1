"""What an operator brings to an upgrade: an edited copy of the last release's template, and certificates."""

import socket
import ssl
from pathlib import Path

from tests.e2e.containers.engine import ROOT, Address
from tests.support.certificates import client_context, issue, write_like_certbot
from tests.support.http_client import urlopen
from tests.support.releases import LAST_RELEASE

HTTPS_SETTINGS = '[lb.https]\ncertificates = "/etc/letsencrypt/live"\nlisten = [":8443"]\nredirect = false\n'
_NAME = "shop.example.com"
_HEADER = "X-Custom-Template"
_LAST_FRONTEND_LINE = "    default_backend {{ frontend.backend }}\n"


def custom_template() -> str:
    """Return the template's text."""
    released = (ROOT / f"tests/compat/files/template-{LAST_RELEASE}.j2").read_text()
    own_line = f"    http-response set-header {_HEADER} yes\n"
    return released.replace(_LAST_FRONTEND_LINE, own_line + _LAST_FRONTEND_LINE)


def uses_custom_template(address: Address) -> bool:
    """Return whether the load balancer at `address` runs the operator's line."""
    host, port = address
    with urlopen(f"http://{host}:{port}/", timeout=30) as response:
        return _HEADER in response.headers


def write_certificate(letsencrypt: Path) -> str:
    """Add a new certificate in certbot's layout, and return the certificate."""
    issued = issue(_NAME)
    write_like_certbot(letsencrypt, _NAME, issued)
    return issued.leaf.decode()


def serves_certificate(host: str, certificate: str) -> bool:
    """Return whether the load balancer with `HTTPS_SETTINGS` presents `certificate` with a trusted chain."""
    with (
        socket.create_connection((host, 8443), 30) as plain,
        client_context().wrap_socket(plain, server_hostname=_NAME) as secured,
    ):
        return secured.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(certificate)
