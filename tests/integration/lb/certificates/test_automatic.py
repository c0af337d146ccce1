"""The settings and the files of automatic certificates. No test here starts an order."""

import subprocess
import sys
import time
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from gossip.errors import ConfigError
from lb.certificates.automatic.scheduler import Record
from lb.certificates.automatic.settings import LETS_ENCRYPT, AcmeSettings, orderable_hosts
from lb.certificates.automatic.storage import MAX_EARLIER_ACCOUNTS, Storage, StorageError
from lb.certificates.prerequisites import is_on_volume
from lb.certificates.published import Origin
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.render.https import HttpsSettings
from lb.settings.loader import conflict_warnings, load_lb_config
from lb.site.load import prepare_site
from lb.status.certificates import certificate_report
from tests.integration.lb.certificates.harness import scan_after_restart, store_certificate
from tests.support.certificates import ROOT_CA, authority, issue

SHOP, API = "shop.example.com", "api.example.com"
DIRECTORY = "https://ca.invalid/dir"
TMPFS = "2 1 0:2 / /run rw - tmpfs tmpfs rw\n"


def scan(storage: Storage, *hosts: str):
    acme = AcmeSettings("ops@example.com", storage.directory_url)
    return scan_after_restart(storage.parent, source=storage.parent / "own", acme=acme, hosts=hosts)


def settings(tmp_path, text: str = "", **flags):
    (tmp_path / "lb.toml").write_text(text)
    flags = {"config_path": str(tmp_path / "haproxy.cfg"), "acme_directory": DIRECTORY, **flags}
    return load_lb_config(flags, tmp_path / "lb.toml", {})


def site(tmp_path, **flags):
    return prepare_site(settings(tmp_path, acme_email="ops@example.com", **flags), FileOnDisk(None, None))


@pytest.fixture
def storage(tmp_path) -> Storage:
    return Storage(tmp_path, DIRECTORY)


def test_only_public_host_names_are_ordered_from_lets_encrypt() -> None:
    skipped = [
        "*",
        "/api",
        "*.example.com",
        "10.0.0.1",
        "localhost",
        "web",
        "a.local",
        "a.internal",
        "a_b.com",
    ]
    assert orderable_hosts([*skipped, f"{SHOP}/api", SHOP, "xn--bcher-kva.example"], LETS_ENCRYPT) == (
        SHOP,
        "xn--bcher-kva.example",
    )


@pytest.mark.parametrize("url", [DIRECTORY, "https://acme-staging-v02.api.LetsEncrypt.org:443/directory"])
def test_each_routed_host_is_ordered_or_the_status_says_why_not(tmp_path, url) -> None:
    local, others = {"a.internal", "a.lan", "a.home.arpa"}, {"*.example.com", "10.0.0.1", "web"}
    routes = dict.fromkeys({SHOP} | local | others, "web")
    found = site(tmp_path, acme_directory=url, routes=routes).certificates.found
    explained = certificate_report(found, routes, time.time()).not_ordered.keys()
    assert explained == (others if url == DIRECTORY else others | local)
    assert set(found.automatic_hosts) == routes.keys() - explained


def test_ordered_certificate_needs_no_intermediate(storage) -> None:
    store_certificate(storage, SHOP, issuer=ROOT_CA)
    assert storage.load(storage.path_of(SHOP)).certificate.chain.count("BEGIN") == 1
    found = scan(storage, SHOP)
    assert found.certificates[0].is_trusted_at(time.time())
    assert "intermediate certificate" not in str(found.problems)


def test_accounts_of_the_last_bindings_are_kept(storage) -> None:
    keys = [storage.account_key(f"kid-{number}") for number in range(MAX_EARLIER_ACCOUNTS + 2)]
    assert storage.account_key() == keys[-1]  # a binding that is used up may be removed from the settings
    assert storage.account_key("kid-1") == keys[1]
    assert storage.account_key("kid-0") not in keys


def test_account_is_kept_for_each_authority(storage, tmp_path) -> None:
    assert storage.account_key() == Storage(tmp_path, DIRECTORY).account_key()
    assert storage.account_key() != Storage(tmp_path, f"{DIRECTORY}2").account_key()


def test_longest_host_name_is_stored(storage) -> None:
    host = ".".join(["a" * 63] * 3 + ["b" * 61])
    storage.save(host, Record(failures=3))
    assert storage.load(storage.path_of(host)) == Record(failures=3)


def test_first_format_is_read_and_a_later_format_is_rejected(storage) -> None:
    storage.account_key()
    path = storage.path_of(SHOP)
    path.write_text('{"version": 1, "content": {"failures": 2, "retry_at": 5}}')
    assert storage.load(path) == Record(failures=2, retry_at=5)
    path.write_text('{"version": 2, "other": []}')
    with pytest.raises(StorageError, match="has format 2: upgrade gossip-lb"):
        storage.load(path)
    path.write_text('{"version": 1, "cont')
    assert storage.load(path) == Record()


OWN_CERTIFICATES = {
    "trusted": ({"days": (-74, 16)}, False),
    "overdue": ({"days": (-76, 14)}, True),
    "expired": ({"days": (-9, -1)}, True),
    "not valid yet": ({"days": (1, 99)}, True),
    "self-signed": ({"days": (-1, 3650), "issuer": None}, True),
    "staging": ({"days": (-1, 99), "issuer": authority("(STAGING) Test", ROOT_CA)}, True),
}
"""The options of the operator's certificate, and whether gossip-lb must order another."""


def write_own(storage: Storage, content: bytes) -> None:
    (storage.parent / "own").mkdir(exist_ok=True)
    (storage.parent / "own/all.pem").write_bytes(content)


@pytest.mark.parametrize("name", [SHOP, "*.example.com"])
@pytest.mark.parametrize("kind", OWN_CERTIFICATES)
def test_only_a_trusted_certificate_with_time_left_replaces_the_ordered_one(storage, kind, name) -> None:
    options, is_ordered = OWN_CERTIFICATES[kind]
    store_certificate(storage, SHOP)
    scan(storage, SHOP)
    write_own(storage, issue(name, **options).combined)
    found = scan(storage, SHOP)
    assert found.automatic_hosts == ((SHOP,) if is_ordered else ())
    served = [each.origin for each in found.certificates if SHOP in each.names or not is_ordered]
    assert served == [Origin.ORDERED if is_ordered else Origin.OPERATOR]


def test_move_to_an_rsa_certificate_ends_the_ordered_one(storage) -> None:
    store_certificate(storage, SHOP)
    scan(storage, SHOP)
    (problem,) = scan_after_restart(storage.parent, source=storage.parent / "own").problems
    assert "is not renewed without acme_email" in problem
    write_own(storage, issue(SHOP, key=rsa.generate_private_key(65537, 2048)).combined)
    found = scan_after_restart(storage.parent, source=storage.parent / "own")
    assert ([each.key_type for each in found.certificates], found.problems) == (["RSA"], ())


def test_move_from_an_rsa_certificate_ends_it_with_the_first_order(storage) -> None:
    write_own(storage, issue(SHOP, key=rsa.generate_private_key(65537, 2048)).combined)
    scan(storage, SHOP)
    (storage.parent / "own/all.pem").unlink()
    assert scan(storage, SHOP).covers(SHOP)
    store_certificate(storage, SHOP)
    found = scan(storage, SHOP)
    assert ([each.key_type for each in found.certificates], found.problems) == (["ECDSA"], ())


def test_overdue_file_does_not_replace_the_certificate_of_the_previous_authority(storage) -> None:
    store_certificate(storage, SHOP)
    (ordered,) = scan(storage, SHOP).certificates
    write_own(storage, issue(SHOP, days=(-89, 1)).combined)
    found = scan(Storage(storage.parent, f"{DIRECTORY}2"), SHOP)
    assert [each.path for each in found.certificates] == [ordered.path]


def test_names_above_the_limit_are_reported_and_displace_no_certificate(storage, monkeypatch) -> None:
    monkeypatch.setattr("lb.certificates.decisions.MAX_CERTIFICATES", 2)
    store_certificate(storage, SHOP)
    scan(storage, SHOP)
    found = scan(storage, "a.example.com", API, SHOP)
    assert (found.covers(SHOP), found.automatic_hosts) == (True, ("a.example.com", SHOP))
    assert "there are more than 2 certificates" in found.problems[0]


def test_second_key_type_displaces_no_other_name_at_the_limit(storage, monkeypatch) -> None:
    monkeypatch.setattr("lb.certificates.decisions.MAX_CERTIFICATES", 2)
    write_own(storage, issue(API).combined)
    (storage.parent / "own/shop.pem").write_bytes(issue(SHOP).combined)
    before = scan(storage).certificates
    second = issue(API, key=rsa.generate_private_key(65537, 2048))
    (storage.parent / "own/a.pem").write_bytes(second.combined)
    assert scan(storage).certificates == before


def test_certificate_of_a_removed_route_is_not_served_but_returns_with_the_route(storage) -> None:
    for host in (SHOP, API):
        store_certificate(storage, host)
    assert scan(storage, SHOP, API).covers(API)
    found = scan(storage, SHOP)
    assert (found.covers(API), found.problems) == (False, ())
    assert scan(storage, SHOP, API).covers(API)


@pytest.mark.parametrize(("issuer", "is_kept"), [("(STAGING) Test", False), ("Production", True)])
def test_only_a_staging_certificate_ends_with_a_change_of_authority(storage, issuer, is_kept) -> None:
    store_certificate(storage, SHOP, issuer=authority(issuer, ROOT_CA))
    assert scan(storage, SHOP).covers(SHOP)
    assert scan(Storage(storage.parent, f"{DIRECTORY}2"), SHOP).covers(SHOP) == is_kept


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"acme_email": "ops"}, "expected one email address"),
        ({"acme_email": "a@example.com,b@example.com"}, "expected one email address"),
        ({"acme_directory": "http://ca.invalid/dir"}, "expected the URL of an ACME directory"),
    ],
)
def test_invalid_setting_is_rejected(tmp_path, flags, message) -> None:
    with pytest.raises(ConfigError, match=message):
        settings(tmp_path, **flags)


def test_https_table_needs_certificates_or_an_email_address(tmp_path) -> None:
    table = '[lb.https]\nlisten = [":444"]\n'
    assert settings(tmp_path, table, acme_email="ops@example.com").https_listen == (":444",)
    with pytest.raises(ConfigError, match=r"certificates is missing: .* or set acme_email"):
        settings(tmp_path, table)


def test_authority_without_an_email_address_is_a_warning() -> None:
    assert conflict_warnings({"acme_directory": DIRECTORY}, None, {}) == [
        "acme_directory has no effect without acme_email"
    ]


def test_unusable_ca_file_is_rejected(tmp_path) -> None:
    with pytest.raises(ConfigError, match=r"acme_ca_file .* has no certificate"):
        site(tmp_path, acme_ca_file=str(tmp_path / "lb.toml"))


def test_site_without_a_public_host_name_is_a_warning(tmp_path) -> None:
    assert any("acme_email orders nothing" in warning for warning in site(tmp_path).warnings)


def test_own_haproxy_cfg_rejects_the_setting(tmp_path) -> None:
    (tmp_path / "own.cfg").write_text("global\nbackend web\n")
    with pytest.raises(ConfigError, match=r"^acme_email has no effect on .*own\.cfg: remove the setting"):
        site(tmp_path, template=str(tmp_path / "own.cfg"))


def test_own_certificates_do_not_move_the_images_port(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("lb.settings.config.IS_IN_IMAGE", True)
    table = f'[lb.https]\ncertificates = "{tmp_path}"\n'
    assert settings(tmp_path, table, acme_email="ops@example.com").https_listen == (":8443",)
    assert settings(tmp_path, table).https_listen == HttpsSettings().listen


def test_images_ports_apply_unless_listen_is_set() -> None:
    defaults, own = HttpsSettings().with_image_defaults(), HttpsSettings(listen=("*:443",))
    assert (defaults.listen, defaults.redirect_port) == ((":8443",), 443)
    assert HttpsSettings(redirect=False).with_image_defaults().redirect_port is None
    assert own.with_image_defaults() == own


@pytest.mark.parametrize(
    ("mounts", "expected"),
    [
        ("", False),
        (TMPFS, False),
        (f"{TMPFS}3 2 8:0 /volumes/a /run/haproxy rw - ext4 /dev/sda rw\n", True),
        (f"{TMPFS}3 2 0:9 /volumes/a /run/haproxy rw - tmpfs tmpfs rw\n", True),
        ("2 1 8:0 / /run rw - ext4 /dev/sda rw\n", True),
    ],
)
def test_volume_is_recognised(mounts, expected) -> None:
    assert is_on_volume(Path("/run/haproxy"), f"1 0 0:1 / / rw - overlay overlay rw\n{mounts}") == expected


def test_daemon_does_not_import_the_acme_library() -> None:
    code = "import sys, lb.daemon.daemon; print({'acme', 'requests', 'OpenSSL'} & sys.modules.keys())"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "set()\n"
