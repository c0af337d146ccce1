"""The certificate store, with real files."""

import logging
import os
import stat

import pytest
import trio
from cryptography.hazmat.primitives.asymmetric import rsa

from lb.certificates import store as store_module
from lb.certificates.store import CertificateSet, CertificateStore
from tests.support.certificates import issue, write_like_certbot

HOST = "shop.example.com"


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source").mkdir()
    return tmp_path / "source"


def scan(source, below="") -> CertificateSet:
    """Scan with a new store, as after a restart."""
    return CertificateStore(source / below, source.parent / "state").scan()


@pytest.mark.parametrize("below", ["", "missing"])
def test_empty_or_missing_directory_is_an_empty_set(source, below):
    assert scan(source, below) == CertificateSet()


@pytest.mark.parametrize("below", ["", "live", f"live/{HOST}"])
def test_certbot_layout_gives_a_private_combined_file(source, below):
    issued = issue(HOST.upper(), "*.example.org")
    write_like_certbot(source, HOST, issued)
    (source / "live/README").write_text("about this directory")
    found = scan(source, below)
    (certificate,) = found.certificates
    assert (certificate.names, found.problems) == ((HOST, "*.example.org"), ())
    assert certificate.path.read_bytes().startswith(issued.chain + b"-----BEGIN PRIVATE KEY")
    assert [stat.S_IMODE(p.stat().st_mode) for p in (certificate.path, certificate.path.parent)] == [
        0o600,
        0o700,
    ]


@pytest.mark.parametrize("below", ["", "certificates"])
def test_lego_layout_gives_one_certificate(source, below):
    issued = issue(HOST)
    (source / "certificates").mkdir()
    files = {"crt": issued.chain, "key": issued.key, "issuer.crt": issue().chain, "pem": issued.combined}
    for suffix, content in {**files, "json": b"{}"}.items():
        (source / "certificates" / f"{HOST}.{suffix}").write_bytes(content)
    found = scan(source, below)
    assert ([c.names for c in found.certificates], found.problems) == ([(HOST,)], ())


BAD_FILES = {
    "incomplete": lambda: issue(HOST).combined[:-40],
    "no certificate": lambda: b"",
    "key is missing": lambda: issue(HOST).chain,
    "does not belong": lambda: issue(HOST).chain + issue(HOST).key,
    "damaged": lambda: issue(HOST).combined.replace(b"MII", b"AAA", 1),
    "names no host": lambda: issue().combined,
    "expired": lambda: issue(HOST, days=(-9, -1)).combined,
    "not valid before": lambda: issue(HOST, days=(1, 9)).combined,
    "1024 bits": lambda: issue(HOST, key=rsa.generate_private_key(65537, 1024)).combined,
    "longer than": lambda: issue(HOST).combined.ljust(store_module.MAX_PEM_BYTES + 1),
}


@pytest.mark.parametrize("reason", BAD_FILES)
def test_bad_file_is_reported_and_the_previous_certificate_survives_a_restart(source, reason):
    path = source / os.fsdecode(b"caf\xe9.pem")
    path.write_bytes(issue(HOST).combined)
    good = scan(source)
    path.write_bytes(BAD_FILES[reason]())
    for found in (scan(source), scan(source)):
        assert found.certificates == good.certificates != ()
        (problem,) = found.problems
        assert reason in problem
        assert str(source) in problem


def test_expired_certificate_is_served_and_reported_if_there_is_no_other(source):
    (source / "a.pem").write_bytes(issue(HOST, days=(-9, -1)).combined)
    found = scan(source)
    assert found.covers(HOST)
    assert "expired" in found.problems[0]


def test_unreadable_directory_keeps_the_certificates_and_a_deleted_file_does_not(source):
    (source / "a.pem").write_bytes(issue(HOST).combined)
    good = scan(source)
    found = scan(source, "a.pem")  # not a directory
    assert (found.certificates, len(found.problems)) == (good.certificates, 1)
    (source / "a.pem").unlink()
    assert scan(source) == CertificateSet()
    assert good.certificates[0].path.exists()


def test_damaged_state_is_rebuilt(source):
    (source / "a.pem").write_bytes(issue(HOST).combined)
    good = scan(source)
    content = good.certificates[0].path.read_bytes()
    for path in (source.parent / "state").iterdir():
        path.write_bytes(b"[")
    assert scan(source) == good
    assert good.certificates[0].path.read_bytes() == content


def test_only_the_files_that_were_replaced_longest_ago_are_deleted(source, monkeypatch):
    monkeypatch.setattr(store_module, "MAX_UNUSED_FILES", 1)
    paths = []
    for number in range(4):
        (source / "a.pem").write_bytes(issue(HOST).combined)
        paths.append(scan(source).certificates[0].path)
        os.utime(paths[-1], (0, 0))  # in use for a long time
        if number:
            os.utime(paths[-2], (number, number))
    assert [path.exists() for path in paths] == [False, False, True, True]


def test_certificates_above_the_limit_do_not_displace_those_in_use(source, monkeypatch):
    monkeypatch.setattr(store_module, "MAX_CERTIFICATES", 1)
    (source / "b.pem").write_bytes(issue(HOST).combined)
    good = scan(source)
    (source / "a.pem").write_bytes(issue("other.example.com").combined)
    found = scan(source)
    assert (found.certificates, good.problems) == (good.certificates, ())
    assert "more than 1 certificates" in found.problems[0]


@pytest.mark.trio
async def test_watch_reports_renewals_and_lasting_problems_once(source, autojump_clock, caplog, monkeypatch):
    async def run_inline(function, *arguments):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)  # a slow thread would let virtual time pass
    caplog.set_level(logging.INFO, "lb")
    sets = []

    async def wait_for_sets(count):
        with trio.fail_after(3600):
            while len(sets) < count:  # noqa: ASYNC110
                await trio.sleep(0.5)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(CertificateStore(source, source.parent / "state").watch, sets.append)
        write_like_certbot(source, HOST, issue(HOST))
        await wait_for_sets(1)
        write_like_certbot(source, HOST, issue(HOST)._replace(key=b"-----BEGIN"))
        await trio.sleep(store_module.PROBLEM_DELAY / 2)
        write_like_certbot(source, HOST, issue(HOST))
        await wait_for_sets(2)
        write_like_certbot(source, HOST, issue(HOST)._replace(key=issue(HOST).key))
        await wait_for_sets(3)
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert [len(found.problems) for found in sets] == [0, 0, 1]
    assert sets[0].certificates != sets[1].certificates == sets[2].certificates
    assert caplog.messages == ["certificate added", "certificate renewed", "certificate problem"]
