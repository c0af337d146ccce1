"""The certificate files that a configuration names."""

from pathlib import Path

import pytest

from lb.haproxy.config.certificate_references import companions, find_references, list_entries
from lb.haproxy.config.includes import IncludedFile


@pytest.mark.parametrize(
    ("above", "line", "expected"),
    [
        ("", "bind :443 ssl crt /a.pem crt 'b c.pem' # crt /c.pem", ["/a.pem", "/cwd/b c.pem"]),
        ("global\n crt-base /base", "bind :443 ssl crt a.pem crt-list list", ["/base/a.pem", "/cwd/list"]),
        ("global\n default-path config", "server a b:1 ssl crt a.pem", ["/etc/haproxy/a.pem"]),
        ("global\n setenv A /a", 'bind :443 ssl crt "$A/x" crt "${B}/y" crt "$UNKNOWN"', ["/a/x", "/b/y"]),
        ("crt-store s\n crt-base /c\n key-base /k\n load crt a key b", "bind :1 crt @s/a", ["/c/a", "/k/b"]),
        ("global\n default-path parent", "bind :443 ssl default-crt a.pem", ["/etc/a.pem"]),
        ("global\n default-path origin /o", "default-server ssl crt a.pem", ["/o/a.pem"]),
        ("crt-store s\n crt-base /c", "bind :443 ssl crt a.pem", ["/cwd/a.pem"]),
        ("global\n crt-base", "bind :443 ssl crt a.pem crt a.pem", ["/cwd/a.pem"]),
        ("global\n default-path config\n default-path current", "bind :443 ssl crt a.pem", ["/cwd/a.pem"]),
        ("global\n default-path origin o", "bind :443 ssl crt a.pem", ["/cwd/o/a.pem"]),
        ("global\n ca-base /ca", "bind :1 ca-file a ca-verify-file b crl-file /c", ["/ca/a", "/ca/b", "/c"]),
        ("global\n crt-base /base", "default-server ssl ca-file a.pem", ["/cwd/a.pem"]),
        ("", "server a b:1 ssl ca-file @system-ca", []),
        ("", "http-request set-header crt /a.pem", []),
    ],
)
def test_paths_are_resolved_as_in_haproxy(above, line, expected):
    texts = {"/etc/haproxy/a.cfg": above, "/etc/haproxy/b.cfg": f"listen web\n {line}"}
    files = [IncludedFile(Path(name), text.encode()) for name, text in texts.items()]
    assert [str(found.path) for found in find_references(files, Path("/cwd"), {"B": "/b"})] == expected


def test_crt_list_names_files_relative_to_the_crt_base():
    file = IncludedFile(Path("/a.cfg"), b"global\n crt-base /base\nlisten web\n bind :1 crt a crt-list b")
    certificate, crt_list = find_references([file], Path("/cwd"), None)
    assert certificate.list_bases is None
    content = b"# comment\n\na.pem [alpn h2] a.example\n/b.pem [ca-file ca]\n@store/c [crl-file /crl]\n"
    paths = [str(each.path) for each in list_entries(content, crt_list.list_bases)]
    assert paths == ["/base/a.pem", "/b.pem", "/cwd/ca", "/crl"]


def test_keys_and_bundles_belong_to_a_certificate():
    names = {path.name for path in companions(Path("/a.pem"))}
    assert names >= {"a.pem", "a.pem.key", "a.key", "a.pem.rsa", "a.pem.ecdsa", "a.pem.ecdsa.key"}
