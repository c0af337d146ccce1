"""The warnings about lines that work, but probably not as the operator intended."""

import pytest

from lb.site.advice import advice_lines
from tests.integration.lb.site.site_harness import OWN

VERIFYHOST = "ssl verify required verifyhost web.internal"


@pytest.mark.parametrize(
    ("lines", "warning"),
    [
        (f"default-server {VERIFYHOST}\nserver own 10.0.0.9:443", "add 'sni str(web.internal) check-sni"),
        (f"server own 10.0.0.9:443 {VERIFYHOST}", "ignores verifyhost without sni"),
        (f"server own 10.0.0.9:443 {VERIFYHOST} sni str(web.internal)", None),
        (f"server own 10.0.0.9:443 {VERIFYHOST} no-sni-auto", None),
        ("server own 10.0.0.9:443 ssl verify none verifyhost web.internal", None),
        ("option httpchk\ndefault-server proto h2", "which gRPC servers fail"),
        (
            "stick on src\npeers local\npeer lb 10.0.0.1:1\nfrontend idle\noption idle-close-on-response",
            "can ignore the stick table",
        ),
    ],
)
def test_backend_lines_get_their_warning(host, lines, warning):
    found = advice_lines(host.in_place(own=f"{OWN}{lines}\n"))
    assert [warning in line for line in found] == ([True] if warning else [])
