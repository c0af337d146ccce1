"""The files that HAProxy needs for HTTPS, and how they follow the certificates and the ACME account."""

import os
import shutil
import stat
from pathlib import Path

import pytest
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.challenges import CHALLENGE_MAP_NAME
from lb.certificates.list_files import CRT_LISTS_NAME, MAX_CRT_LISTS
from lb.certificates.service import CertificateService
from lb.certificates.store import CERTIFICATES_NAME
from lb.certificates.thumbprints import acme_thumbprint
from tests.integration.lb.certificates.harness import config_of, settle, started, watching
from tests.integration.lb.site.site_harness import ADMIN, AUTHORITY, SHOP, Host
from tests.support.certificates import issue

BOTH = issue(ADMIN, SHOP).combined
THUMBPRINT = "t" * 43


@pytest.fixture
def host(tmp_path) -> Host:
    return Host(tmp_path)


def open_files(host: Host, **settings) -> CertificateService:
    return started(host.directory, source=host.directory / "certs", **settings)


def automatic_files(host: Host) -> CertificateService:
    return started(host.directory, acme=AcmeSettings("ops@example.com", AUTHORITY), hosts=(SHOP,))


def served(files: CertificateService, config: bytes | None) -> list[set[str]]:
    return [set(certificate.names) for certificate in files.served_by(config).certificates]


def new_account(host: Host, name: str) -> str:
    """Write an account key as lego does, and return its thumbprint."""
    return acme_thumbprint(Path(host.write(f"certs/accounts/ca/{name}/keys/{name}.key", issue().key)))


def problems(caplog) -> list[str]:
    return [record.reason for record in caplog.records if record.msg == "certificate problem"]


def test_crt_list_names_a_private_copy_of_each_certificate(host):
    host.write("certs/a.pem", BOTH)
    https = open_files(host).published
    copy, *names = Path(https.crt_list).read_text().split()
    assert set(names) == set(https.names) == {ADMIN, SHOP}
    assert Path(copy).parent == host.directory / CERTIFICATES_NAME
    assert Path(https.crt_list).parent == host.directory / CRT_LISTS_NAME
    assert stat.S_IMODE((host.directory / CRT_LISTS_NAME).stat().st_mode) == 0o700
    assert (https.thumbprint, https.challenge_map) == ("", "")


def test_crt_list_is_flushed_to_disk_once(host, monkeypatch):
    flushed = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: flushed.append(os.fstat(descriptor).st_ino))
    crt_list = Path(open_files(host).published.crt_list)
    open_files(host)
    assert flushed == [crt_list.stat().st_ino, crt_list.parent.stat().st_ino]


def test_damaged_crt_list_is_repaired_and_only_the_oldest_other_lists_are_deleted(host):
    crt_list = Path(open_files(host).published.crt_list)
    crt_list.write_text("damaged")
    newest_first = [crt_list.with_name(f"{number:032x}") for number in range(MAX_CRT_LISTS + 1)]
    for age, path in enumerate((*newest_first, crt_list)):
        path.touch()
        os.utime(path, (1000 - age, 1000 - age))
    open_files(host)
    assert crt_list.read_text() == ""
    assert set(crt_list.parent.iterdir()) == {crt_list, *newest_first[:MAX_CRT_LISTS]}


def test_automatic_certificates_get_a_private_map_of_challenges(host):
    challenges = Path(automatic_files(host).published.challenge_map)
    assert challenges == host.directory / CHALLENGE_MAP_NAME
    assert stat.S_IMODE(challenges.stat().st_mode) == 0o600


@pytest.mark.parametrize(
    ("name", "error"),
    [(CRT_LISTS_NAME, "cannot write the list of certificates"), (CHALLENGE_MAP_NAME, "cannot create")],
)
def test_file_that_cannot_be_written_is_an_error(host, name, error):
    (host.directory / name).symlink_to("missing/directory")
    with pytest.raises(ConfigError, match=f"^{error} .*{name}"):
        automatic_files(host)


@pytest.mark.trio
async def test_certificate_outlives_its_file_only_if_its_settings_took_effect(host, autojump_clock):
    source = host.directory / "certs/a.pem"
    host.write("certs/a.pem", BOTH)
    open_files(host)
    source.unlink()
    assert open_files(host).published.names == ()

    source.write_bytes(BOTH)
    async with watching(open_files(host)):
        source.unlink()
    assert set(open_files(host).published.names) == {ADMIN, SHOP}


def test_reload_right_after_the_start_keeps_the_certificates(host):
    host.write("certs/a.pem", BOTH)
    service = open_files(host)
    mistyped = replace(service.published.settings, source=host.directory / "cetrs")
    assert service.prepare(mistyped).crt_list == service.published.crt_list


def test_temporary_certificate_outlasts_a_restart_and_is_replaced_if_it_is_damaged(host):
    crt_list = Path(automatic_files(host).published.crt_list)
    temporary, name = crt_list.read_text().split()
    content = Path(temporary).read_bytes()
    restarted = automatic_files(host)
    assert (name, restarted.published.crt_list, Path(temporary).read_bytes()) == (
        SHOP,
        str(crt_list),
        content,
    )
    assert served(restarted, config_of(restarted)) == []
    Path(temporary).write_bytes(content[:-40])
    automatic_files(host)
    assert Path(temporary).read_bytes().endswith(b"-----END PRIVATE KEY-----\n")


def test_served_certificates_are_those_of_the_running_configuration(host):
    old_source = Path(host.write("certs/a.pem", BOTH))
    old = config_of(open_files(host))
    old_source.unlink()
    source = host.write("certs/b.pem", issue(SHOP).combined)
    files = open_files(host)
    assert served(files, old) == [{ADMIN, SHOP}]
    assert served(files, None) == served(files, b"frontend a\n") == []
    assert [each.source for each in files.served_by(config_of(files)).certificates] == [source]

    shutil.rmtree(host.directory / CRT_LISTS_NAME)  # the worker has read its list, and still serves it
    assert served(files, config_of(files)) == [{SHOP}]
    assert served(files, old) == []


@pytest.mark.parametrize(
    ("line", "names"),
    [
        pytest.param(f"{{copy}} {SHOP}", [{SHOP}], id="one name"),
        pytest.param("{copy}", [{ADMIN, SHOP}], id="no filters, as in earlier releases"),
        pytest.param(f"{{copy}}.deleted {SHOP}", [], id="missing copy"),
    ],
)
def test_crt_list_decides_for_which_names_a_certificate_is_served(host, line, names):
    host.write("certs/a.pem", BOTH)
    files = open_files(host)
    crt_list = host.write(
        f"{CRT_LISTS_NAME}/{'0' * 32}", line.format(copy=files.published.found.certificates[0].path)
    )
    assert served(files, f"bind :443 ssl crt-list {crt_list}".encode()) == names


def test_account_in_the_settings_replaces_the_accounts_that_are_found(host):
    new_account(host, "a")
    new_account(host, "b")
    key = host.write("account.key", issue().key)
    by_key, by_thumbprint = open_files(host, account_file=Path(key)), open_files(host, thumbprint=THUMBPRINT)
    assert (by_key.published.thumbprint, by_key.published.account_warning) == (acme_thumbprint(Path(key)), "")
    assert (by_thumbprint.published.thumbprint, by_thumbprint.published.account_warning) == (THUMBPRINT, "")


@pytest.mark.trio
async def test_first_account_stays_in_use_and_a_second_is_logged_once(host, autojump_clock, caplog):
    files, changes = open_files(host), []
    async with watching(files, lambda: changes.append(files.published.thumbprint)):
        first = new_account(host, "b")
        os.utime(host.directory / "certs/accounts/ca/b/keys/b.key", (0, 0))
        await settle()
        assert (changes[-1], problems(caplog)) == (first, [])
        new_account(host, "a")
        await settle()
        host.write("certs/accounts/ca/a/account.json", "{}")
        await settle()
        shutil.rmtree(host.directory / "certs/accounts")
        await settle()
    assert set(changes[changes.index(first) :]) == {first}
    (problem,) = problems(caplog)
    assert problem.startswith("there are 2 ACME accounts")


@pytest.mark.trio
async def test_account_key_is_followed_and_its_damage_does_not_stop_a_renewal(host, autojump_clock, caplog):
    key = host.directory / "account.key"
    key.write_bytes(issue().key)
    os.utime(key, (0, 0))  # the next key has the same size, and may be written in the same clock tick
    files = open_files(host, account_file=key)
    async with watching(files):
        key.write_bytes(issue().key)
        thumbprint = acme_thumbprint(key)
        await settle()
        assert files.published.thumbprint == thumbprint
        key.write_text("damaged")
        host.write("certs/a.pem", BOTH)
        await settle()
    assert (files.published.thumbprint, set(files.published.names)) == (thumbprint, {ADMIN, SHOP})
    (problem,) = problems(caplog)
    assert problem.startswith(f"{key} is not an ACME account key")


@pytest.mark.trio
async def test_crt_list_that_cannot_be_written_is_tried_again(host, autojump_clock, caplog):
    files, changes, lists = open_files(host), [], host.directory / CRT_LISTS_NAME
    async with watching(files, lambda: changes.append(set(files.published.names))):
        shutil.rmtree(lists)
        lists.touch()
        host.write("certs/a.pem", BOTH)
        await settle()
        assert changes == []
        lists.unlink()
        await settle()
    assert changes == [{ADMIN, SHOP}]
    (problem,) = problems(caplog)
    assert problem.startswith("cannot write the list of certificates")


@pytest.mark.trio
async def test_files_are_not_read_again_while_nothing_changes(host, autojump_clock):
    files, changes = automatic_files(host), []
    challenges = host.directory / CHALLENGE_MAP_NAME
    async with watching(files, lambda: changes.append(files.published)):
        os.utime(challenges, (0, 0))  # each refresh touches this file
        await settle()
    assert (changes, challenges.stat().st_mtime) == ([], 0)


def test_working_directory_is_left_alone(host, monkeypatch):
    elsewhere = host.directory / "elsewhere"
    elsewhere.mkdir()
    os.utime(elsewhere, (0, 0))
    monkeypatch.chdir(elsewhere)  # under systemd, it may be read-only
    open_files(host)
    assert elsewhere.stat().st_mtime == 0
