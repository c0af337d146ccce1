"""An operator's copy of the last release's template, with one line of their own."""

from tests.e2e.containers.engine import ROOT, Address
from tests.support.urls import urlopen

LAST_RELEASE = "6cbb2d8"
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
