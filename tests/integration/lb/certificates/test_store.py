"""The certificate store and the crt-list, with real files."""

import logging
import os
import shutil
import stat
import time
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from lb.certificates import copies, decisions, layouts, list_files
from lb.certificates import store as store_module
from lb.certificates.published import CertificateSet
from lb.certificates.service import CertificateService
from lb.certificates.settings import CertificateSettings
from lb.certificates.store import CERTIFICATES_NAME
from lb.certificates.thumbprints import acme_thumbprint
from lb.certificates.watch import PROBLEM_DELAY, RESCAN_INTERVAL
from lb.settings.config import LbConfig
from lb.site.verify import check_certificates
from tests.integration.lb.certificates.harness import config_of, scan_after_restart, started
from tests.support.certificates import DAY, ROOT_CA, issue, write_like_certbot

HOST = "shop.example.com"
SHOP = issue(HOST)


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source").mkdir()
    return tmp_path / "source"


def write(directory: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


def scan(source, below="", retired=()) -> CertificateSet:
    """Scan with a new store, as after a restart."""
    return scan_after_restart(source.parent, source=source / below, retired_hosts=tuple(retired))


def served(found: CertificateSet) -> list[tuple[Path, tuple[str, ...]]]:
    return [(each.path, each.names) for each in found.certificates]


def test_directory_without_certificates_is_not_a_problem(source):
    assert scan(source) == CertificateSet()
    assert scan(source, "live") == CertificateSet(
        (), (), ((f"{source}/live", "the directory does not exist"),)
    )


LEAF, CA, CHAIN, KEY = SHOP.leaf, SHOP.intermediates, SHOP.chain, SHOP.key
LAYOUTS = {
    "combined": ({"a.pem": SHOP.combined}, {"a.pem.bak": issue(HOST, days=(-1, 99)).combined}),
    "bundle": ({"a.pem.rsa": SHOP.combined}, {"a.pem.rsa.ocsp": b"0", "dhparam.pem": b""}),
    "HAProxy's key file": ({"a.pem": CHAIN, "a.pem.key": KEY}, {"old": None}),
    "cert and key": ({"cert.pem": CHAIN, "key.pem": KEY}, {"other.key": issue().key}),
    "Debian": ({"certs/A.CRT": CHAIN, "private/a.key": KEY}, {"certs/more": None}),
    "purchased": ({"a.crt": LEAF, "a.ca-bundle": CA, "a.key": KEY}, {"a.csr": b"", "a.pfx": b"0"}),
    "Kubernetes": ({"tls.crt": CHAIN, "tls.key": KEY}, {"ca.crt": ROOT_CA.pem}),
    "lego": (
        {"certificates/a.crt": CHAIN, "certificates/a.key": KEY},
        {"certificates/a.issuer.crt": CA, "certificates/a.json": b"{}", "accounts": None},
    ),
    "certbot": (
        {"live/a/fullchain.pem": CHAIN, "live/a/privkey.pem": KEY},
        {"live/a/cert.pem": LEAF, "live/a/chain.pem": CA, "live/README": b"", "keys": None},
    ),
    "acme.sh": (
        {"a_ecc/fullchain.cer": CHAIN, "a_ecc/a.key": KEY},
        {"a_ecc/a.cer": LEAF, "a_ecc/ca.cer": CA, "a_ecc/a.conf": b"", "account.conf": b""},
    ),
}
"""The files that are served, and the other entries. None stands for a directory."""


@pytest.mark.parametrize("layout", LAYOUTS)
def test_every_file_of_a_layout_is_served_or_named(source, layout):
    used, others = LAYOUTS[layout]
    write(source, used | {name: content for name, content in others.items() if content is not None})
    write(source, {f"{name}/x.pem": issue("x").combined for name in others if others[name] is None})
    write(source, {"..data/a.pem": issue("hidden").combined})
    found = scan(source)
    (certificate,) = found.certificates
    assert (certificate.names, found.problems) == ((HOST,), ())
    assert certificate.path.read_bytes().startswith(CHAIN + b"-----BEGIN PRIVATE KEY")
    assert [stat.S_IMODE(p.stat().st_mode) for p in (certificate.path, certificate.path.parent)] == [
        0o600,
        0o700,
    ]
    assert {file for file, _ in found.unused} == {str(source / name) for name in others}


@pytest.mark.parametrize("below", ["", "live", f"live/{HOST}"])
def test_any_level_of_certbots_directory_gives_the_newest_version(source, below):
    write_like_certbot(source, HOST, issue(HOST, days=(-1, 99)))
    write_like_certbot(source, HOST, SHOP)
    (certificate,) = scan(source, below).certificates
    assert certificate.path.read_bytes().startswith(CHAIN)


@pytest.mark.parametrize("inner", ["live", "certificates"])
@pytest.mark.parametrize("hidden", ["b.pem", "other/b.crt"])
def test_certificate_that_the_layout_of_an_acme_client_hides_is_a_problem(source, inner, hidden):
    write(source, {f"{inner}/a.pem": SHOP.combined, hidden: issue("b.example").combined})
    write(source, {"ssl-dhparams.pem": b"", "keys/0000_key-certbot.pem": KEY, "notes/README": b""})
    (problem,) = scan(source).problems
    assert problem.startswith(f"{source / Path(hidden).parts[0]}: only {source / inner} is searched")


def test_certificate_that_loses_is_named_with_the_reason(source):
    losers = {"a.pem": issue(HOST, days=(-1, 3650), issuer=None), "b.pem": issue(HOST, days=(-1, 5))}
    write(source, {name: issued.combined for name, issued in losers.items()})
    assert (scan(source).certificates[0].source, scan(source).problems) == (f"{source}/b.pem", ())
    write(source, {"c.pem": SHOP.combined})
    found = scan(source)
    assert ([each.source for each in found.certificates], found.problems) == ([f"{source}/c.pem"], ())
    reasons = ["the certificate is self-signed", "other certificates are served instead"]
    assert [reason for _, reason in found.unused] == reasons


ONLY_CERTIFICATES = {
    "expired": issue(HOST, days=(-9, -1)).combined,
    "expired on": issue(HOST, days=(-9, -1), issuer=None).combined,
    "not valid before": issue(HOST, days=(1, 9)).combined,
    "intermediate certificate is missing": b"".join(issue(HOST)[::2]),
}


@pytest.mark.parametrize("reason", ONLY_CERTIFICATES)
def test_defective_certificate_is_served_and_reported_if_there_is_no_other(source, reason):
    write(source, {"a.pem": ONLY_CERTIFICATES[reason]})
    found = scan(source)
    assert found.covers(HOST)
    assert [reason in problem for problem in found.problems] == [True]


def test_self_signed_certificate_alone_is_not_a_problem(source):
    write(source, {"a.pem": issue(HOST, issuer=None).combined})
    assert (scan(source).covers(HOST), scan(source).problems) == (True, ())


REPLACEMENTS = ONLY_CERTIFICATES | {
    "incomplete": issue(HOST).combined[:-40],
    "no certificate": b"",
    "does not belong": issue(HOST).chain + KEY,
    "self-signed": issue(HOST, issuer=None).combined,
    "longer than": issue(HOST).combined.ljust(store_module.MAX_PEM_BYTES + 1),
}


@pytest.mark.parametrize("reason", REPLACEMENTS)
def test_bad_file_is_reported_and_the_previous_certificate_survives_a_restart(source, reason):
    path = source / os.fsdecode(b"caf\xe9.pem")
    path.write_bytes(SHOP.combined)
    good = scan(source)
    path.write_bytes(REPLACEMENTS[reason])
    for found in (scan(source), scan(source)):
        assert served(found) == served(good) != []
        (problem,) = found.problems
        assert problem.startswith(f"{path}: ")
        assert reason in problem
        assert f"the previous certificate stays in use for {HOST} until" in problem


@pytest.mark.parametrize("below", ["", "mistyped", "file"])
def test_certificate_whose_file_is_gone_is_served_until_its_host_is_retired(source, below):
    write(source, {"a.pem": issue(HOST, "b.example").combined, "file": b""})
    good = scan(source)
    (source / "a.pem").unlink()
    for found in (scan(source, below), scan(source, below)):
        assert served(found) == served(good)
        assert f"{source}/a.pem: the file is not found; the previous certificate" in found.problems[0]
    assert scan(source, retired=["b.example"]).certificates[0].names == (HOST,)
    assert scan(source, retired=[HOST, "b.example"]).problems == ()
    assert scan(source).certificates == ()
    assert good.certificates[0].path.exists()  # for a rollback


def test_renewal_without_a_name_leaves_that_name_its_certificate(source):
    write(source, {"a.pem": issue(HOST, "b.example").combined})
    (old,) = scan(source).certificates
    write(source, {"a.pem": issue(HOST, days=(-1, 6)).combined})
    for found in (scan(source), scan(source)):
        assert [(path == old.path, names) for path, names in served(found)] == [
            (False, (HOST,)),
            (True, ("b.example",)),
        ]
        assert "lacks a name; the previous certificate stays in use for b.example" in found.problems[0]


def test_damaged_state_is_rebuilt(source):
    write(source, {"a.pem": SHOP.combined})
    good = scan(source)
    content = good.certificates[0].path.read_bytes()
    for path in (source.parent / CERTIFICATES_NAME).iterdir():
        path.write_bytes(b"[")
    assert scan(source) == good
    assert good.certificates[0].path.read_bytes() == content


def test_copy_with_other_content_is_not_kept(source):
    write(source, {"a.pem": SHOP.combined})
    scan(source).certificates[0].path.write_bytes(issue("other").combined)
    assert scan(source, "missing").certificates == ()


def test_renewal_that_cannot_be_copied_leaves_the_previous_certificate(source, monkeypatch):
    def fail(*_, **__):
        raise OSError(28, "No space left on device")

    write(source, {"a.pem": SHOP.combined})
    good = scan(source)
    write(source, {"a.pem": issue(HOST).combined})
    monkeypatch.setattr(os, "fsync", fail)
    found = scan(source)
    assert served(found) == served(good)
    assert f"{CERTIFICATES_NAME}: cannot write to the directory" in found.problems[0]
    assert "a.pem: the certificate cannot be copied" in found.problems[1]


def test_only_the_files_that_were_replaced_longest_ago_are_deleted(source, monkeypatch):
    monkeypatch.setattr(copies, "MAX_UNUSED_FILES", 1)
    paths = []
    for number in range(4):
        write(source, {"a.pem": issue(HOST).combined})
        paths.append(scan(source).certificates[0].path)
        os.utime(paths[-1], (0, 0))  # in use for a long time
        if number:
            os.utime(paths[-2], (number, number))
    assert [path.exists() for path in paths] == [False, False, True, True]


@pytest.mark.parametrize("limit", [(decisions, "MAX_CERTIFICATES"), (layouts, "MAX_ENTRIES")])
def test_files_above_a_limit_do_not_displace_the_certificates_in_use(source, monkeypatch, limit):
    monkeypatch.setattr(*limit, 2)
    write(source, {"z.pem": SHOP.combined})
    good = scan(source)
    write(source, {f"{name}.pem": issue(name).combined for name in "abc"})
    found = scan(source)
    assert (served(good)[0] in served(found), good.problems) == (True, ())
    assert len(found.certificates) < 4
    assert "more than 2 " in found.problems[0]


@pytest.fixture
def virtual_time(autojump_clock, monkeypatch):
    """Let the wall clock follow Trio's clock."""
    start = time.time()
    monkeypatch.setattr(time, "time", lambda: start + autojump_clock.current_time())
    return autojump_clock  # pytest-trio uses the clock that is among a test's arguments


@asynccontextmanager
async def running(task, *arguments):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task, *arguments)
        yield
        nursery.cancel_scope.cancel()


@pytest.mark.trio
async def test_watch_reports_renewals_and_lasting_problems_once(source, virtual_time, caplog):
    caplog.set_level(logging.INFO, "lb")
    sets, path = [], source / "a.pem"
    service = open_files(source, retired_hosts=("b",))
    async with running(service.watch, lambda: sets.append(service.published.found)):
        for content, seconds in [
            (issue("b").combined, 2),
            (SHOP.combined, 2),
            (b"-----BEGIN", PROBLEM_DELAY / 2),
            (issue(HOST).combined, 2),
            (b"-----BEGIN", PROBLEM_DELAY + 3),
        ]:
            path.write_bytes(content)
            await trio.sleep(seconds)
        count = len(sets)
        await trio.sleep(3 * RESCAN_INTERVAL)
    assert [bool(found.problems) for found in sets] == [False] * (count - 1) + [True]
    assert caplog.messages == ["certificate added", *["certificate renewed"] * 2, "certificate problem"]


@pytest.mark.trio
async def test_watch_follows_the_validity_periods_of_unchanged_files(source, virtual_time, caplog):
    caplog.set_level(logging.INFO, "lb")
    change = 600 / DAY
    write(
        source,
        {
            "a.pem": issue(HOST, days=(-1, change)).combined,
            "b.pem": issue(HOST, days=(change + 1 / DAY, 9)).combined,
        },
    )
    service = open_files(source)
    sets = [service.published.found]
    async with running(service.watch, lambda: sets.append(service.published.found)):
        await trio.sleep(590)
        assert [found.certificates[0].source for found in sets] == [f"{source}/a.pem"]
        await trio.sleep(15)
    assert {found.certificates[0].source for found in sets[1:]} == {f"{source}/b.pem"}
    unused = "certificate file not used"
    assert caplog.messages == [
        "certificate added",
        unused,
        "certificate added",
        "certificate removed",
        unused,
    ]


def open_files(source: Path, **settings) -> CertificateService:
    return started(source.parent, source=source, **settings)


@pytest.mark.trio
async def test_status_describes_the_certificates_of_the_running_configuration(source, virtual_time):
    write(source, {"a.pem": issue(HOST, "b.example", days=(-1, 2)).combined})
    files, changes = open_files(source), []
    before = config_of(files)
    async with running(files.watch, lambda: changes.append(config_of(files))):
        await trio.sleep(5)
        write(source, {"b.pem": SHOP.combined})
        await trio.sleep(5)
    (after,) = changes

    def described(config):
        return [
            (c.names, round((c.not_after - time.time()) / DAY)) for c in files.served_by(config).certificates
        ]

    assert described(before) == [((HOST, "b.example"), 2)]
    assert described(after) == [(("b.example",), 2), ((HOST,), 90)]
    assert described(None) == described(b"frontend a") == []
    files = open_files(source)
    shutil.rmtree(source.parent / ".lb.crt-lists")
    assert described(before) == []


@pytest.mark.trio
async def test_new_settings_keep_what_was_served_and_change_nothing_before_they_apply(source, virtual_time):
    write(source, {"a.pem": SHOP.combined, "b/c/b.pem": issue("b").combined})
    files = open_files(source)
    async with running(files.watch, lambda: None):
        await trio.sleep(5)
    other = CertificateSettings(source=source / "b/c", retired_hosts=(HOST,))
    assert files.prepare(other).names == ("b",)
    assert open_files(source.with_name("mistyped")).published.crt_list == files.published.crt_list


@pytest.mark.trio
async def test_challenges_are_answered_for_the_first_account_even_if_it_disappears(
    source, virtual_time, caplog
):
    files, changes = open_files(source), []
    first, second = (f"accounts/ca/{name}/keys/{name}.key" for name in "ba")
    async with running(files.watch, lambda: changes.append(files.published.thumbprint)):
        (source / first).parent.mkdir(parents=True)
        await trio.sleep(5)
        write(source, {first: KEY})
        os.utime(source / first, (0, 0))
        thumbprint = acme_thumbprint(source / first)
        await trio.sleep(5)
        write(source, {second: issue().key})
        await trio.sleep(5)
        shutil.rmtree(source / "accounts")
        await trio.sleep(5)
    assert [*dict.fromkeys(filter(None, changes))] == [changes[-1]] == [thumbprint]
    assert [
        "2 ACME accounts" in record.reason for record in caplog.records if record.levelname == "WARNING"
    ] == [True]


@pytest.mark.trio
async def test_renewal_is_applied_despite_an_unreadable_account_and_after_a_failed_write(
    source, virtual_time
):
    account, lists = source.parent / "account", source.parent / ".lb.crt-lists"
    account.write_bytes(KEY)
    files = open_files(source, account_file=account)
    before = files.published
    async with running(files.watch, lambda: None):
        account.unlink()
        shutil.rmtree(lists)
        lists.touch()
        write(source, {"a.pem": SHOP.combined})
        await trio.sleep(5)
        assert files.published == before
        lists.unlink()
        await trio.sleep(5)
    assert (files.published.names, files.published.thumbprint) == ((HOST,), before.thumbprint)
    assert before.thumbprint


def test_only_the_oldest_crt_lists_are_deleted(source, monkeypatch):
    monkeypatch.setattr(list_files, "MAX_CRT_LISTS", 1)
    lists = []
    for number in range(3):
        write(source, {"a.pem": issue(HOST).combined})
        lists.append(Path(open_files(source).published.crt_list))
        os.utime(lists[-1], (number, number))
    assert [path.exists() for path in lists] == [False, True, True]


@pytest.mark.trio
async def test_files_that_a_frozen_configuration_names_are_never_deleted(source, virtual_time, monkeypatch):
    monkeypatch.setattr(list_files, "MAX_CRT_LISTS", 0)
    monkeypatch.setattr(copies, "MAX_UNUSED_FILES", 0)
    config, history = source.parent / "haproxy.cfg", []
    service = CertificateService(source.parent, configs=[config])
    service.use(service.prepare(CertificateSettings(source=source)))
    async with running(service.watch, lambda: None):
        for _ in range(3):
            write(source, {"a.pem": issue(HOST).combined})
            await trio.sleep(5)
            history.append((Path(service.published.crt_list), service.published.found.certificates[0].path))
            if not config.exists():
                config.write_bytes(config_of(service))
    assert [[path.exists() for path in files] for files in history] == [[True] * 2, [False] * 2, [True] * 2]


def test_check_names_every_file_and_warns_about_a_missing_intermediate(source):
    write(source, {"a.crt": LEAF, "a.key": KEY, "a.txt": b""})
    files = open_files(source)
    config = LbConfig(routes={HOST: "web", "b.example/x": "web"})
    listed, intermediate, uncovered, _ = check_certificates(config, files.published)
    assert listed.notes[0] == f"{source}/a.crt: {HOST}"
    assert listed.notes[1].startswith(f"not used: {source}/a.txt: the name does not end in")
    assert (intermediate.is_warning, "intermediate" in intermediate.what) == (True, True)
    assert (uncovered.is_warning, uncovered.what) == (True, "no certificate covers b.example")
