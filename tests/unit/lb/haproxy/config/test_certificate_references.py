"""Which files matter in a directory that a TLS option names."""

from pathlib import Path

import pytest

from lb.haproxy.config.certificate_references import find_references
from lb.haproxy.config.includes import IncludedFile

ENTRIES = ("a.pem", "a.crt", "a.cer", "a.crl", "a.key", "a", ".a.pem", "a.ocsp", "a.issuer", "a.sctl")


def references(text):
    return find_references([IncludedFile(Path("/a.cfg"), text.encode())], Path("/cwd"), {})


@pytest.mark.parametrize(
    ("option", "included"),
    [
        ("crt", ["a.pem", "a.crt", "a.cer", "a.crl", "a.key", "a"]),
        ("ca-file", ["a.pem", "a.crt", "a.cer", "a.crl"]),
    ],
)
def test_directory_includes_only_the_files_that_haproxy_loads_for_its_option(option, included):
    (directory,) = references(f"listen web\n bind :443 ssl {option} /tls")
    assert [name for name in ENTRIES if directory.includes(Path("/tls", name))] == included


def test_base_with_an_unknown_variable_does_not_hide_an_absolute_path():
    (found,) = references('global\n crt-base "$UNKNOWN"\nlisten web\n bind :443 ssl crt /a.pem')
    assert found.path == Path("/a.pem")
