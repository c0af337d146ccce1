"""The errors and warnings with which a site reports that automatic certificates cannot work."""

import sys
from pathlib import Path

import pytest

from gossip.errors import ConfigError
from lb.certificates import prerequisites
from lb.certificates.automatic.settings import LETS_ENCRYPT
from tests.integration.lb.site.site_harness import SHOP, Host
from tests.support.certificates import ROOT_CA

ROOT_MOUNT = b"1 0 0:1 / / rw - overlay overlay rw\n2 1 8:1 /caf\xe9 /mnt rw - ext4 /dev/sda1 rw\n"
"""A container's mounts. A path need not be UTF-8."""
PRIVATE_AUTHORITY = "https://ca.invalid/directory"
KEY = "secret-of_the-binding" * 2 + "A"


def warnings_of(host: Host, route: str = SHOP, **flags) -> tuple[str, ...]:
    return host.generated(**{"acme_email": f"ops@{SHOP}", **flags}, routes={route: "web"}).warnings


def test_acme_library_is_needed_only_for_acme_email(host, monkeypatch):
    monkeypatch.setitem(sys.modules, "acme", None)
    assert host.generated().warnings == ()
    with pytest.raises(ConfigError, match="acme_email needs the Python library acme"):
        warnings_of(host)


def test_ca_file_must_contain_a_certificate(host):
    assert warnings_of(host, acme_ca_file=host.write("root.pem", ROOT_CA.pem)) == ()
    with pytest.raises(ConfigError, match=r"root\.pem has no certificate"):
        warnings_of(host, acme_ca_file=host.write("root.pem", "404 Not Found"))


@pytest.mark.parametrize(
    ("address", "directory", "warns"),
    [
        ("ops@example.com", LETS_ENCRYPT, True),
        ("ops@Example.ORG", PRIVATE_AUTHORITY, True),
        ("ops@example.net", "https://acme-staging-v02.api.letsencrypt.org/directory", True),
        ("ops@shop.test", LETS_ENCRYPT, True),
        ("ops@10.0.0.1", LETS_ENCRYPT, True),
        ("ops@shop.internal", LETS_ENCRYPT, True),
        ("ops@shop.internal", PRIVATE_AUTHORITY, False),
        ("ops@my-example.com", LETS_ENCRYPT, False),
    ],
)
def test_address_that_lets_encrypt_rejects_gets_a_warning(host, address, directory, warns):
    warnings = warnings_of(host, acme_email=address, acme_directory=directory)
    assert ["Let's Encrypt rejects" in warning for warning in warnings] == ([True] if warns else [])


@pytest.mark.parametrize("content", [KEY, f"{KEY}=\r\n", f"\ufeff {KEY[:20]}\n{KEY[20:]}\n"])
def test_binding_is_accepted_with_its_key_in_a_file(host, content):
    assert warnings_of(host, acme_eab_kid="kid", acme_eab_key_file=host.write("key", content)) == ()


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({}, "acme_eab_kid needs its key: set acme_eab_key_file or GOSSIP_LB_ACME_EAB_KEY"),
        ({"acme_eab_kid": None, "acme_eab_key": KEY}, "needs its key ID: set acme_eab_kid"),
        ({"acme_eab_key": KEY, "acme_eab_key_file": "/none/key"}, "has two keys"),
        ({"acme_eab_key_file": "/none/key"}, "cannot read acme_eab_key_file /none/key"),
        ({"acme_eab_key_file": KEY}, "expected the path of a file"),
        ({"acme_eab_key": f"key: {KEY}"}, "expected only the HMAC key"),
    ],
)
def test_incomplete_binding_is_rejected_without_showing_the_key(host, flags, message):
    with pytest.raises(ConfigError, match=message) as raised:
        warnings_of(host, **{"acme_eab_kid": "kid", **flags})
    assert KEY not in str(raised.value)


@pytest.mark.parametrize("content", ["", f'{{"b64MacKey": "{KEY}"}}', f"KEY={KEY}"])
def test_key_file_with_other_content_is_rejected_without_showing_it(host, content):
    with pytest.raises(ConfigError, match=r"acme_eab_key_file .*: expected only the HMAC key") as raised:
        warnings_of(host, acme_eab_kid="kid", acme_eab_key_file=host.write("key", content))
    assert KEY not in str(raised.value)


def test_site_without_a_public_host_name_gets_a_warning(host):
    (warning,) = warnings_of(host, "localhost")
    assert warning.startswith("acme_email orders nothing")


@pytest.mark.parametrize(
    ("is_in_image", "mount", "warns"),
    [
        pytest.param(True, "/ /elsewhere rw - ext4", True, id="no volume"),
        pytest.param(True, "/volumes/lb {directory} rw - ext4", False, id="volume"),
        pytest.param(True, "/ {directory.parent} rw - ext4", False, id="disk above"),
        pytest.param(True, "/ {directory} rw - tmpfs", True, id="own tmpfs"),
        pytest.param(True, "/lb {directory} rw - tmpfs", False, id="the host's tmpfs"),
        pytest.param(False, "/ /elsewhere rw - ext4", False, id="no container"),
    ],
)
def test_container_warns_if_its_certificates_would_not_outlast_it(
    host, monkeypatch, is_in_image, mount, warns
):
    line = f"3 1 8:1 {mount.format(directory=host.directory)} source rw\n"
    monkeypatch.setattr(prerequisites, "IS_IN_IMAGE", is_in_image)
    monkeypatch.setattr(prerequisites, "_MOUNTS", Path(host.write("mountinfo", ROOT_MOUNT + line.encode())))
    expected = [f"{host.directory} is not a volume"] if warns else []
    assert [warning.partition(",")[0] for warning in warnings_of(host)] == expected


def test_mount_table_without_a_root_has_no_volume():
    assert not prerequisites.is_on_volume(Path("/etc/haproxy"), "2 1 0:2 / /proc rw - proc proc rw\n")
