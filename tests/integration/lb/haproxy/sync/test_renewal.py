"""When a renewal needs no reload, and what the next run finds after a crash. A socket plays the worker."""

import time
from contextlib import suppress

import pytest
import trio

from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.target import SyncTarget
from lb.policy.view import WorkerIdentity
from tests.integration.lb.haproxy.sync.applier_harness import mode_of
from tests.support.unix_server import serving_unix

pytestmark = pytest.mark.trio
WORKER = WorkerIdentity(7, 100)


class Site:
    """A worker that runs `old`, and a configuration `new` that differs only in its crt-list."""

    def __init__(self, site):
        self._site = site
        self.old, self.new = self.config("a"), self.config("b")
        self.replacements = []
        self.were_certificates_known = None
        self.restart()

    def certificate(self, letter):
        return self._site.directory / f"{letter}.pem"

    def config(self, letter, more=""):
        crt_list = self._site.directory / ".lb.crt-lists" / (letter * 32)
        crt_list.parent.mkdir(exist_ok=True)
        crt_list.write_text(f"{self.certificate(letter)}\n")
        self.certificate(letter).write_text(letter)
        text = f"global\n setenv LB_DIGEST {letter * 64}\nfrontend f\n bind :443 ssl crt-list {crt_list}\n"
        return parse_config((text + more).encode())

    def restart(self):
        """Forget all that is not on disk."""
        site = self._site
        file, review = ConfigFile(site.config, Validator()), trio.lowlevel.checkpoint
        self.target = SyncTarget(file, site.haproxy, mode_of(site), review=review, find_renewal=self._find)
        self.trust, self.files = self.target.running.trust, self.target.certificates
        self.target.running.known.remember(self.old)

    def _find(self, _running, _desired, are_certificates_known):
        self.were_certificates_known = are_certificates_known
        return self.replacements

    async def plan(self, desired=None):
        head = f"Pid: 7\nStart_time_sec: 100\nLB_DIGEST={self.old.digest}\n"
        return await self.target.renewer.plan(desired or self.new, ServerTable(head, {}, None))

    async def renew(self, *, crash_at=b"no command", response=b"\n"):
        """Return whether the renewal has worked, or None if it was cancelled at the command `crash_at`."""

        async def respond(client):
            async with client:
                if crash_at in await client.receive_some():
                    process.cancel()
                with suppress(trio.BrokenResourceError):
                    await client.send_all(response)

        renewal, process = await self.plan(), trio.CancelScope()
        async with serving_unix(self._site.sockets.admin, respond):
            with process:
                return await self.target.renewer.perform(renewal)
        return None


@pytest.fixture
async def shop(site):
    shop = Site(site)
    await shop.trust.record_start(WORKER, shop.old.content)
    await shop.files.follow(shop.new.content)
    await shop.files.record(WORKER, await shop.files.digest(shop.old.content))
    return shop


async def test_finished_renewal_is_known_after_a_restart(shop):
    assert await shop.renew()
    assert shop.were_certificates_known
    shop.restart()
    assert await shop.trust.establish(shop.new.content, WORKER)
    assert not await shop.trust.establish(shop.old.content, WORKER)
    assert await shop.files.loaded_with(WORKER, shop.new.content)
    assert not await shop.files.loaded_with(WORKER, shop.old.content)


async def test_crash_while_certificates_are_replaced_makes_the_next_run_replace_them_all(shop):
    await shop.trust.record_start(WORKER, b"older")
    await shop.trust.begin_update(shop.old.content)  # an earlier crash has interrupted this update
    assert await shop.renew(crash_at=b"show ssl cert") is None
    shop.restart()
    assert await shop.plan()
    assert shop.were_certificates_known is False


async def test_crash_after_the_worker_got_the_new_digest_needs_no_reload(shop):
    assert await shop.renew(crash_at=b"set var") is None
    shop.restart()
    assert await shop.trust.establish(shop.new.content, WORKER)
    assert not (await shop.files.loaded_with(WORKER, shop.new.content)).is_mid_renewal


async def test_failed_renewal_is_not_repeated_in_the_same_worker(shop):
    assert await shop.renew(response=b"Permission denied\n") is False
    assert await shop.plan() is None


async def test_untrusted_worker_needs_a_reload(shop):
    await shop.trust.record_start(WORKER, b"another file")
    assert await shop.plan() is None


async def test_broken_worker_needs_a_reload(shop):
    shop.trust.mark_broken(WORKER)
    assert await shop.plan() is None


async def test_change_of_another_line_needs_a_reload(shop):
    assert await shop.plan(shop.config("c", " maxconn 7\n")) is None


async def test_edited_certificate_file_needs_a_reload(shop):
    shop.certificate("a").write_text("edited")
    assert await shop.plan() is None


async def test_certificates_that_commands_cannot_replace_need_a_reload(shop):
    shop.replacements = None
    assert await shop.plan() is None


@pytest.mark.parametrize(("idle", "is_writing"), [(59, True), (61, False)])
async def test_open_certificate_file_delays_a_reload_for_a_minute(shop, monkeypatch, idle, is_writing):
    path = shop.certificate("b")
    with path.open("w"):
        monkeypatch.setattr(time, "time", lambda: path.stat().st_ctime + idle)
        assert await shop.files.are_being_written() is is_writing
    assert not await shop.files.are_being_written()
