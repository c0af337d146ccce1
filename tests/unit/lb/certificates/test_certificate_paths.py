"""The certificate files that a configuration names."""

from pathlib import Path

import pytest

from lb.haproxy.config.certificate_paths import find_references
from lb.haproxy.config.includes import IncludedFile


@pytest.mark.parametrize(
    ("above", "line", "expected"),
    [
        ("", "bind :443 ssl crt /a.pem crt 'b c.pem' # crt /c.pem", ["/a.pem", "/cwd/b c.pem"]),
        ("global\n crt-base /base", "bind :443 ssl crt a.pem crt-list list", ["/base/a.pem", "/cwd/list"]),
        ("global\n default-path config", "server a b:1 ssl crt a.pem", ["/etc/haproxy/a.pem"]),
        ("global\n setenv A /a", 'bind :443 ssl crt "$A/x" crt "${B}/y" crt "$UNKNOWN"', ["/a/x", "/b/y"]),
        ("crt-store s\n crt-base /c\n key-base /k\n load crt a key b", "bind :1 crt @s/a", ["/c/a", "/k/b"]),
        ("", "http-request set-header crt /a.pem", []),
    ],
)
def test_paths_are_resolved_as_in_haproxy(above, line, expected):
    texts = {"/etc/haproxy/a.cfg": above, "/etc/haproxy/b.cfg": f"listen web\n {line}"}
    files = [IncludedFile(Path(name), text.encode()) for name, text in texts.items()]
    assert [str(found.path) for found in find_references(files, Path("/cwd"), {"B": "/b"})] == expected
