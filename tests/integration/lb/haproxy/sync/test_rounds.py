"""The applier's decisions, with a real HAProxy. Each test runs the rounds itself, without the loop."""

import errno
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import CommandSocket, UnreachableError
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.config.parser import renew_digest
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.master_process import haproxy_command
from lb.haproxy.process.validate import Validator
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.sync import runtime_or_reload
from lb.haproxy.sync.applier import MAX_REASON_LENGTH, ApplierSettings, ConfigApplier, RenderError
from lb.haproxy.sync.next_action import TIMEOUT_RETRY_DELAY
from lb.haproxy.sync.running_config import MismatchKind
from lb.haproxy.sync.runtime_update import Mode
from lb.haproxy.sync.status import Blocker, SyncStatus
from lb.haproxy.sync.target import SyncTarget
from lb.haproxy.sync.worker_record import read_record
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import (
    delay_reloads,
    desired,
    drained,
    mode_of,
    sync_target,
)
from tests.integration.lb.haproxy.sync.external_changes_harness import command
from tests.integration.lb.haproxy.sync.runtime_update_harness import names
from tests.integration.lb.log_events import logged, messages
from tests.support.file_errors import failing
from tests.support.real_haproxy import HOST, Gate, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SETTINGS = ApplierSettings(min_reload_interval=0.0, reconcile_interval=3000.0, max_old_workers=100)
SLOW_RELOADS = replace(SETTINGS, min_reload_interval=300.0)
ACCEPT_ALL = Validator(("true", "{file}"), timeout=60)
NEEDS_RELOAD = "maxconn 77"
FAILS_CHECK = "no-such-keyword"
FAILS_RELOAD = "stats socket /no/such/dir/s"  # `haproxy -c` accepts it
MAX_STEPS = 60


def with_global(content: bytes, line: str) -> bytes:
    return renew_digest(content.replace(b"    setenv", f"    {line}\n    setenv".encode(), 1))


class Rounds:
    """An applier whose loop is not running, and what it has reported as applied."""

    def __init__(self, site: HAProxySite, target: SyncTarget, settings: ApplierSettings) -> None:
        self.site = site
        self.target = target
        self.history: list[tuple[bytes, str, bool]] = []
        self.after_record = lambda: None
        self.applier = ConfigApplier(target, settings, self._record, str)

    async def _record(self, config: ParsedConfig, reason: str, is_new: bool) -> int:
        self.history.append((config.content, reason, is_new))
        self.after_record()
        return len(self.history)

    async def run(self) -> float:
        """Run one round, and return the seconds until the next one."""
        return await self.applier._run_round()

    async def apply(self, content: bytes, reason: str = "changed") -> float:
        self.applier.want(desired(content, reason))
        return await self.run()

    def edit(self, content: bytes) -> None:
        """Change a user-managed haproxy.cfg as its owner does, and accept the edit as the watcher does."""
        self.site.config.write_bytes(content)
        self.target.changes.accept_edit(content)
        self.applier.want(desired(content, "edited"))

    async def worker(self) -> int:
        return (await self.site.haproxy.runtime.identity()).pid

    async def assert_in_effect(self, content: bytes) -> None:
        assert self.site.config.read_bytes() == content
        assert self.target.file.read_good() == content
        assert self.applier.running.content == content
        assert (await self.target.observe(parse_config(content), SETTINGS)).mismatch is None


@asynccontextmanager
async def rounds_of(
    site: HAProxySite,
    settings: ApplierSettings = SETTINGS,
    validator: Validator = ACCEPT_ALL,
    *,
    is_user_managed: bool = False,
    is_confirmed: bool = True,
    port: int = 1,
) -> AsyncIterator[Rounds]:
    """Run HAProxy with the server "a" at `port`. With `is_confirmed`, a first round has seen that."""
    content = site.content({"a": port})
    with closing(ConfigFile(site.config, validator)) as file:
        async with site.running(content):
            file.open()
            review = trio.lowlevel.checkpoint
            target = SyncTarget(
                file, site.haproxy, mode_of(site, is_user_managed=is_user_managed), review=review
            )
            rounds = Rounds(site, target, settings)
            if is_confirmed:
                await rounds.apply(content, "start")
            yield rounds


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The command lines that HAProxy receives."""
    lines, ask = [], CommandSocket.ask

    async def record(self: CommandSocket, line: str, *more, **named) -> str:
        lines.append(line)
        return await ask(self, line, *more, **named)

    monkeypatch.setattr(CommandSocket, "ask", record)
    return lines


async def test_configuration_that_is_in_effect_is_only_recorded(site: HAProxySite, sent) -> None:
    async with rounds_of(site) as rounds:
        await rounds.assert_in_effect(site.content({"a": 1}))
        assert rounds.history == [(site.content({"a": 1}), "start", False)]
        assert (rounds.applier.swaps, rounds.applier.status) == (0, SyncStatus())
        assert "reload" not in sent


async def test_first_change_of_a_run_is_counted_from_the_file_and_hides_a_password(site, caplog) -> None:
    caplog.set_level("INFO")
    async with rounds_of(site, is_confirmed=False) as rounds:
        site.config.chmod(0o644)
        rounds.target.file.passwords.use_haproxy_user(lambda: None)
        new = renew_digest(site.content({"a": 1, "b": 2}) + b"# stats auth admin:secret\n")
        await rounds.apply(new)
        assert site.config.stat().st_mode & 0o777 == 0o644
        rounds.target.file.passwords.use_haproxy_user(os.geteuid)  # known only once HAProxy runs
        await rounds.apply(new)
    assert [(swap.added, swap.removed) for swap in logged(caplog, "lb.swap")] == [(1, 0)]
    assert site.config.stat().st_mode & 0o777 == 0o640


@pytest.mark.parametrize(("mode", "path"), [(Mode.AUTO, "runtime"), (Mode.RELOAD, "reload")])
async def test_new_servers_reach_the_worker_the_file_and_the_history(site, caplog, mode, path) -> None:
    caplog.set_level("INFO")
    new, began = site.content({"a": 2, "b": 3}), trio.current_time()
    async with rounds_of(site, replace(SETTINGS, mode=mode)) as rounds:
        worker = await rounds.worker()
        assert await rounds.apply(new, "b joined") == SETTINGS.reconcile_interval
        await rounds.assert_in_effect(new)
        assert (await rounds.worker() == worker) is (mode is Mode.AUTO)
        assert [entry for entry in rounds.history if entry[2]] == [(new, "b joined", True)]
        assert (rounds.applier.swaps, rounds.applier.status) == (1, SyncStatus())
        await rounds.apply(site.content({"b": 3}), "a left")
        await rounds.apply(site.content({"b": 4}), "b moved")
    swaps = [(s.path, s.added, s.removed, s.changed, s.reason) for s in logged(caplog, "lb.swap")]
    assert swaps == [(path, 1, 0, 1, "b joined"), (path, 0, 1, 0, "a left"), (path, 0, 0, 1, "b moved")]
    first = logged(caplog, "lb.swap")[0]
    assert (first.digest, rounds.history[first.id - 1][0]) == (parse_config(new).digest, new)
    assert (first.reload > 0) is (mode is Mode.RELOAD)
    assert first.reload < first.took <= trio.current_time() - began
    assert "haproxy is running the desired configuration" not in caplog.messages


@pytest.mark.parametrize("mode", Mode)
async def test_drained_server_is_never_ready_while_it_is_added(site: HAProxySite, sent, mode: Mode) -> None:
    async with rounds_of(site, replace(SETTINGS, mode=mode)) as rounds:
        rounds.target.admin_states.drain({ServerName("web", "b")})
        await rounds.apply(site.content({"a": 1, "b": 2, "c": 3}))
        assert await drained(site) == ["b"]
        assert not [line for line in sent if "web/b state ready" in line]
        rounds.target.admin_states.drain(())
        await rounds.target.admin_states.reconcile()
        assert await drained(site) == [], "the drain is known as ours"


async def test_worker_in_which_an_update_failed_is_not_trusted_until_a_reload(
    site, monkeypatch, caplog
) -> None:
    monkeypatch.setattr(runtime_or_reload, "REFUSED", frozenset())  # a later HAProxy may refuse more options
    old = site.content({"a": 1})
    new = site.content({"a": 1, "b": 2}).replace(b":2 ", b":2 redir http://x ")
    async with rounds_of(site, SLOW_RELOADS) as rounds:
        delay_reloads(rounds.applier)
        await rounds.apply(new)
        assert caplog.messages.count("cannot change servers by commands: reloading") == 1
        assert rounds.target.file.read_good() == old
        observed = await rounds.target.observe(parse_config(old), SETTINGS)
        assert (observed.mismatch.kind, observed.update) == (MismatchKind.BROKEN, None)
        rounds.applier.reconfigure(SETTINGS)
        caplog.set_level("INFO")
        await rounds.run()
        await rounds.assert_in_effect(new)
    assert [swap.added for swap in logged(caplog, "lb.swap")] == [1], "counted from the worker's file"


async def test_worker_that_may_have_read_another_file_is_reloaded_once(site, monkeypatch, sent) -> None:
    monkeypatch.setattr("lb.haproxy.sync.worker_record.START_MARGIN", 60.0)
    async with rounds_of(site) as rounds:
        site.config.touch()
        await site.haproxy.master.reload(trio.current_time() + 20)
        await site.haproxy.wait_ready()
        sent.clear()
        await rounds.run()
        await rounds.run()
        assert sent.count("reload") == 1


async def test_second_reload_waits_without_being_a_fault_while_servers_and_file_do_not(site) -> None:
    first, second = (with_global(site.content(s), NEEDS_RELOAD) for s in ({"a": 1}, {"a": 1, "b": 2}))
    second = with_global(second, "spread-checks 3")
    async with rounds_of(site, SLOW_RELOADS) as rounds:
        await rounds.apply(first)
        worker = await rounds.worker()
        assert 0 < await rounds.apply(second) <= SLOW_RELOADS.min_reload_interval
        assert (await rounds.worker(), await names(site)) == (worker, {"a", "b"})
        assert site.config.read_bytes() == second
        assert b"spread-checks 3" not in rounds.target.file.read_good()
        status = rounds.applier.status
        assert (status.blocker, status.fault(status.since + 299)) == (Blocker.RECENT_RELOAD, "")
        observed = await rounds.target.observe(parse_config(second), SETTINGS)
        assert status.problem == observed.mismatch.description


async def test_wait_for_old_workers_is_timed_from_its_start_and_anew_for_the_next_reload(
    site, caplog
) -> None:
    crowded = replace(SETTINGS, max_old_workers=0, max_old_workers_wait=300.0)
    new = with_global(site.content({"a": 1}), NEEDS_RELOAD)
    async with rounds_of(site, crowded) as rounds:
        await rounds.apply(new)
        await rounds.run()
        assert rounds.applier.status.blocker is Blocker.OLD_WORKERS
        rounds.applier.reconfigure(replace(crowded, max_old_workers_wait=1e-6))
        await rounds.run()
        await rounds.assert_in_effect(new)
        await rounds.apply(site.content({"a": 1}))
        assert rounds.applier.status.blocker is Blocker.OLD_WORKERS
    assert caplog.messages.count("reload waits for old workers") == 2


async def test_rejected_file_changes_nothing_and_is_retried_with_backoff(site: HAProxySite, caplog) -> None:
    old = site.content({"a": 1})
    bad = with_global(old, FAILS_CHECK)
    async with rounds_of(site, replace(SETTINGS, max_retry_delay=200.0), Validator(timeout=60)) as rounds:
        worker = await rounds.worker()
        await rounds.apply(bad)
        since = rounds.applier.status.since
        assert await rounds.run() > TIMEOUT_RETRY_DELAY
        assert len(logged(caplog, "lb.refused")) == 1
        for _ in range(2):
            rounds.applier.reconfigure(replace(SETTINGS, max_retry_delay=200.0))  # ends the backoff
            await rounds.run()
        await rounds.apply(with_global(bad, NEEDS_RELOAD))
        status = rounds.applier.status
        assert (status.blocker, status.since) == (Blocker.REJECTED, since)
        assert FAILS_CHECK in status.problem
        await rounds.assert_in_effect(old)
        assert await rounds.worker() == worker
        caplog.set_level("INFO")
        await rounds.apply(site.content({"b": 1}))
        assert (rounds.applier.rejected, rounds.applier.status) == (None, SyncStatus())
    refused = logged(caplog, "lb.refused")
    assert [(each.attempt, each.retry_in) for each in refused] == [(1, 60), (2, 120), (3, 200), (1, 60)]
    assert refused[0].reason.startswith("configuration rejected: ")
    assert refused[0].digest == parse_config(bad).digest
    assert caplog.messages.count("haproxy is running the desired configuration") == 1


async def test_full_disk_is_retried_after_a_second_and_not_like_a_rejection(site, monkeypatch) -> None:
    with closing(ConfigFile(site.config, ACCEPT_ALL)) as file:
        file.open()
        monkeypatch.setattr(os, "fsync", failing(errno.ENOSPC))
        assert await Rounds(site, sync_target(site, file), SETTINGS).apply(site.content({"a": 1})) == 1.0


async def test_listener_that_cannot_be_bound_costs_no_reload(site: HAProxySite, sent) -> None:
    old = site.content({"a": 1})
    with socket.create_server((HOST, 0)) as taken:
        bind = f"    bind {HOST}:{taken.getsockname()[1]}\n    bind".encode()
        async with rounds_of(site) as rounds:
            await rounds.apply(renew_digest(old.replace(b"    bind", bind, 1)))
            assert "address already in use" in rounds.applier.status.problem
            assert site.config.read_bytes() == old
            assert "reload" not in sent


@pytest.mark.needs("netns")
async def test_port_that_is_taken_only_outside_haproxys_network_namespace_is_used(site: HAProxySite) -> None:
    isolated = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
    command = (*isolated, *haproxy_command("haproxy", site.config, site.sockets.master))
    site.supervisor = partial(site.supervisor, command)
    with socket.create_server((HOST, 0)) as taken:
        bind = f"    bind {HOST}:{taken.getsockname()[1]}\n    bind".encode()
        new = renew_digest(site.content({"a": 1}).replace(b"    bind", bind, 1))
        async with rounds_of(site) as rounds:
            await rounds.apply(new)
            assert rounds.applier.status.problem == ""
            await rounds.assert_in_effect(new)


@pytest.mark.parametrize("is_confirmed", [True, False], ids=["to the last good file", "to the previous file"])
async def test_failed_reload_rolls_a_generated_file_back(site: HAProxySite, caplog, is_confirmed) -> None:
    old = site.content({"a": 1})
    async with rounds_of(site, is_confirmed=is_confirmed) as rounds:
        worker = await rounds.worker()
        await rounds.apply(with_global(old, FAILS_RELOAD))
        assert (site.config.read_bytes(), await rounds.worker()) == (old, worker)
        assert rounds.history[-1][0] == old
        assert rounds.history[-1][1:] == (f"rolled back: {rounds.applier.rejected.reason}", True)
        assert rounds.applier.swaps == 2
        await rounds.run()
        assert rounds.applier.status.blocker is Blocker.REJECTED
    assert [each.retry_in for each in logged(caplog, "lb.refused")] == [60.0]
    (rollback,) = logged(caplog, "lb.rollback")
    assert (rollback.id, rollback.digest) == (len(rounds.history), parse_config(old).digest)


async def test_rollback_also_reloads_a_worker_that_differs_from_the_last_good_file(site) -> None:
    old = site.content({"a": 1})
    async with rounds_of(site, replace(SETTINGS, mode=Mode.RELOAD)) as rounds:
        await command(site, "set server web/a state maint;del server web/a")
        await rounds.apply(with_global(old, FAILS_RELOAD))
        await rounds.assert_in_effect(old)


async def test_unreachable_haproxy_is_no_rejection_and_the_file_stays_current(site, caplog) -> None:
    site.haproxy = HAProxy(site.sockets, reload_timeout=0.01)
    target = SyncTarget(
        ConfigFile(site.config, ACCEPT_ALL), site.haproxy, mode_of(site), review=trio.lowlevel.checkpoint
    )
    rounds = Rounds(site, target, SLOW_RELOADS)
    for content in (site.content({"a": 1}), site.content({"a": 2})):
        await rounds.apply(content)
        assert site.config.read_bytes() == content
        assert (rounds.applier.status.blocker, rounds.applier.rejected) == (Blocker.UNREACHABLE, None)
    assert (rounds.history, target.file.read_good()) == ([], None)
    assert caplog.messages == ["degraded: the file is correct but haproxy does not answer"]


async def test_commands_that_haproxy_has_dropped_are_noticed_and_a_reload_follows(site, monkeypatch) -> None:
    ask, new, records = CommandSocket.ask, site.content({"a": 2}), []

    async def drop_moves(commands: CommandSocket, line: str, *more, **named) -> str:
        if " addr " not in line:
            return await ask(commands, line, *more, **named)
        records.append(read_record(rounds.target.file))
        return ""

    monkeypatch.setattr(CommandSocket, "ask", drop_moves)
    async with rounds_of(site) as rounds:
        await rounds.apply(new)
        await rounds.assert_in_effect(new)
        assert [entry for entry in rounds.history if entry[2]] == [(new, "changed", True)]
    assert records[0].trusts(records[0].worker, new), "a crash during the commands needs no reload"


async def test_worker_of_another_process_gets_new_servers_but_is_not_trusted_for_it(
    site, monkeypatch
) -> None:
    monkeypatch.setattr("lb.haproxy.sync.worker_record.START_MARGIN", 60.0)
    async with rounds_of(site, SLOW_RELOADS) as rounds:
        delay_reloads(rounds.applier)
        await site.haproxy.master.reload(trio.current_time() + 20)
        await site.haproxy.wait_ready()
        await command(site, f"experimental-mode on;add server web/own {HOST}:9;enable server web/own")
        await rounds.apply(site.content({"a": 1, "b": 2}))
        assert await names(site) == {"a", "b", "own"}
        await rounds.apply(site.content({"a": 1, "c": 3}))
        assert await names(site) - set(await drained(site)) == {"a", "c", "own"}
        assert rounds.applier.status.blocker is Blocker.RECENT_RELOAD
        assert rounds.target.file.read_good() == site.content({"a": 1})
        assert read_record(rounds.target.file).coming == ""
        assert await site.haproxy.runtime.digest() == rounds.applier.running.digest


async def test_rollback_keeps_the_servers_that_commands_have_added(site: HAProxySite) -> None:
    async with rounds_of(site) as rounds:
        await rounds.apply(with_global(site.content({"a": 1, "b": 2}), FAILS_RELOAD))
        restored = parse_config(site.config.read_bytes())
        assert FAILS_RELOAD.encode() not in restored.content
        assert {name.server for name in restored.servers} == await names(site) == {"a", "b"}


@pytest.mark.parametrize("alarm", ["nothing to roll back to", "rollback failed"])
async def test_impossible_rollback_raises_an_alarm(site: HAProxySite, caplog, alarm: str) -> None:
    bad = with_global(site.content({"a": 1}), FAILS_RELOAD)
    async with rounds_of(site, validator=Validator(timeout=60), is_confirmed=False) as rounds:
        worker = await rounds.worker()
        site.config.write_bytes(bad)
        if alarm == "rollback failed":
            rounds.target.file.save_good(b"nonsense\n")
        await rounds.apply(bad)
        assert messages(caplog, "lb.alarm") == [alarm]
        assert await rounds.worker() == worker


async def test_failed_reload_never_replaces_a_user_managed_file(site: HAProxySite) -> None:
    edit = with_global(site.content({"a": 1}), FAILS_RELOAD)
    async with rounds_of(site, is_user_managed=True) as rounds:
        rounds.edit(edit)
        for _ in range(2):
            await rounds.run()
            assert site.config.read_bytes() == edit
            assert rounds.applier.status.blocker is Blocker.REJECTED


@pytest.mark.parametrize("bad_line", [FAILS_RELOAD, FAILS_CHECK])
async def test_members_that_replace_an_own_server_are_added_while_the_edit_fails(site, bad_line) -> None:
    own_line = f"    server own {HOST}:1\n"
    base = f"defaults\n    mode http\nlisten web\n    bind {HOST}:{site.port}\n"

    def rendered(text: str, **ports: int) -> bytes:
        plan = site.plan(ports)
        return ManagedBlockRenderer(text.encode(), ["web"], site.render_config).render(plan)

    async with rounds_of(site, validator=Validator(timeout=60), is_user_managed=True) as rounds:
        rounds.edit(rendered(base + own_line))
        await rounds.run()
        rounds.edit(rendered(f"global\n    {bad_line}\n{base}", b=2))
        delay = await rounds.run()
        assert (await names(site), rounds.applier.status.blocker) == ({"own"}, Blocker.REJECTED)
        assert delay <= TIMEOUT_RETRY_DELAY
        await rounds.run()
        assert (await names(site), rounds.applier.status.blocker) == ({"own", "b"}, Blocker.REJECTED)


async def test_edit_of_a_user_managed_file_is_not_undone_while_it_awaits_validation(site) -> None:
    edit = with_global(site.content({"a": 1}), NEEDS_RELOAD)
    async with rounds_of(site, is_user_managed=True) as rounds:
        site.config.write_bytes(edit)
        await rounds.apply(site.content({"a": 1, "b": 2}))
        assert (site.config.read_bytes(), await names(site)) == (edit, {"a", "b"})
        assert rounds.applier.status.blocker is Blocker.USER_EDIT


async def test_edit_that_is_accepted_during_a_round_is_not_overwritten_by_that_round(site) -> None:
    edit = with_global(site.content({"a": 1}), NEEDS_RELOAD)
    async with rounds_of(site, is_user_managed=True) as rounds:
        rounds.after_record = lambda: rounds.edit(edit)  # between the runtime update and the file's swap
        assert await rounds.apply(site.content({"a": 1, "b": 2})) == 0.0
        assert site.config.read_bytes() == edit


async def test_edit_made_during_validation_is_backed_up_before_it_is_replaced(site: HAProxySite) -> None:
    once = site.directory / "once"
    script = f"test -e {once} || echo '# mine' >>{site.config}; touch {once}"
    new = site.content({"a": 1, "b": 2})
    async with rounds_of(site, validator=Validator(("sh", "-c", script, "{file}"), timeout=60)) as rounds:
        assert await rounds.apply(new) == 0.0
        edited = site.config.read_bytes()
        assert edited.endswith(b"# mine\n")
        await rounds.run()
        await rounds.assert_in_effect(new)
        assert [path.read_bytes() for path in site.directory.glob("haproxy.cfg.edited-*")] == [edited]


async def test_unreadable_file_blocks_every_change_and_is_logged_once(site: HAProxySite, caplog) -> None:
    async with rounds_of(site) as rounds:
        site.config.unlink()
        site.config.mkdir()
        await rounds.apply(site.content({"b": 1}))
        await rounds.run()
        assert rounds.applier.status.blocker is Blocker.UNREADABLE_FILE
        assert await names(site) == {"a"}
    assert len(logged(caplog, "lb.refused")) == 1


async def test_repeated_round_repairs_a_server_that_another_process_has_moved(site: HAProxySite) -> None:
    async with rounds_of(site) as rounds:
        await command(site, f"set server web/a addr {HOST} port 9")
        await rounds.run()
        await rounds.assert_in_effect(site.content({"a": 1}))
        assert rounds.history[-1][1].startswith("restored: servers changed at runtime")


async def test_freeze_survives_a_restart_and_lets_only_a_rollback_through(site: HAProxySite) -> None:
    earlier, newer = site.content({"z": 9}), site.content({"a": 1, "b": 2})
    async with rounds_of(site) as rounds:
        await rounds.applier.begin_freeze("a test")
        rounds = Rounds(site, rounds.target, SETTINGS)
        applier = rounds.applier
        applier.restore_freeze()
        await rounds.apply(newer)
        await rounds.assert_in_effect(site.content({"a": 1}))
        await applier.begin_freeze("a rollback", roll_back_to=desired(earlier, "rollback"))
        assert applier.is_rolling_back
        await rounds.run()
        await rounds.run()
        await rounds.assert_in_effect(earlier)
        assert (applier.is_rolling_back, applier.status.blocker) == (False, Blocker.FROZEN)
        await applier.begin_freeze(
            "a rollback", roll_back_to=desired(with_global(earlier, FAILS_RELOAD), "bad")
        )
        await rounds.run()
        assert not applier.is_rolling_back
        await applier.end_freeze()
        applier.restore_freeze()
        await rounds.run()
        await rounds.assert_in_effect(newer)


async def test_ending_a_freeze_cancels_a_rollback_that_has_not_been_applied(site: HAProxySite) -> None:
    earlier, newer = site.content({"z": 9}), site.content({"a": 1, "b": 2})
    async with rounds_of(site) as rounds:
        await rounds.applier.begin_freeze("a rollback", roll_back_to=desired(earlier, "rollback"))
        await rounds.applier.end_freeze()
        await rounds.apply(newer)
        await rounds.assert_in_effect(newer)


async def test_rollback_gives_traffic_to_a_server_that_has_left_the_plan(site: HAProxySite) -> None:
    earlier = site.content({"z": 9})
    async with rounds_of(site) as rounds:
        rounds.target.admin_states.note_plan(before=[ServerName("web", "z")], after=[ServerName("web", "a")])
        await rounds.applier.begin_freeze("a rollback", roll_back_to=desired(earlier, "rollback"))
        await rounds.run()
        assert (await names(site), await drained(site)) == ({"z"}, [])


async def test_server_that_awaited_deletion_stays_if_a_reload_brings_it_back(site: HAProxySite) -> None:
    gate = Gate()
    async with (
        web_servers("a", gate=gate) as ports,
        rounds_of(site, port=ports["a"]) as rounds,
        await trio.open_tcp_stream(HOST, site.port) as stream,
    ):
        await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
        await eventually_async(lambda: gate.requests)
        await rounds.apply(site.content({"b": 2}))
        assert (await names(site), await drained(site)) == ({"a", "b"}, ["a"])
        returned = site.content({**ports, "b": 2})
        site.config.write_bytes(returned)
        await rounds.target.reload(parse_config(returned))
        gate.open()
        # The worker monitor may take these steps before the round has ended.
        await rounds.target.admin_states.reconcile()
        await rounds.target.admin_states.delete_removed()
        assert (await names(site), await drained(site)) == ({"a", "b"}, [])


async def test_failed_render_or_edit_is_a_problem_until_it_is_corrected_and_changes_nothing(site) -> None:
    content = site.content({"a": 1})
    async with rounds_of(site) as rounds:
        applier = rounds.applier
        applier.want(RenderError("a typo"))
        first = applier.status
        applier.want(RenderError("a typo"))
        await rounds.run()
        await rounds.assert_in_effect(content)
        assert applier.status == first
        assert first.fault(first.since) == "cannot render haproxy.cfg: a typo"
        applier.note_edit_result("no such keyword")
        await rounds.apply(content)
        assert applier.status.blocker is Blocker.REJECTED_EDIT
        applier.note_edit_result(None)
        assert applier.status == SyncStatus()


async def test_reasons_of_waiting_configurations_are_joined_up_to_a_limit(site: HAProxySite) -> None:
    file = ConfigFile(site.config, ACCEPT_ALL)
    target = SyncTarget(file, site.haproxy, mode_of(site), review=trio.lowlevel.checkpoint)
    applier = Rounds(site, target, SETTINGS).applier
    for reason, settled_in in (("x", 1.0), ("y" * MAX_REASON_LENGTH, 3.0), ("z", 2.0)):
        applier.want(desired(b"", reason, settled_in))
    assert applier.desired.reason == "x; ".ljust(MAX_REASON_LENGTH - 3, "y") + "..."
    assert applier.desired.settled_in == 3.0


class Failure:
    """Fails one step of a round: the `at`-th new command to HAProxy or write to the disk."""

    def __init__(self, patch: pytest.MonkeyPatch, at: int) -> None:
        self.steps: set[object] = set()
        ask, fsync = CommandSocket.ask, os.fsync

        def is_due(step: object) -> bool:
            is_new = step not in self.steps  # polls repeat their command
            self.steps.add(step)
            return is_new and len(self.steps) == at

        async def ask_or_fail(commands: CommandSocket, line: str, *more, **named) -> str:
            if is_due(line):
                raise UnreachableError("no response")
            return await ask(commands, line, *more, **named)

        def sync_or_fail(fd: int) -> None:
            if Path(f"/proc/self/fd/{fd}").is_file() and is_due(object()):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            fsync(fd)

        patch.setattr(CommandSocket, "ask", ask_or_fail)
        patch.setattr(os, "fsync", sync_or_fail)


@pytest.mark.system
@pytest.mark.parametrize("is_user_managed", [False, True])
async def test_failure_at_any_step_leaves_a_whole_file_and_the_next_rounds_recover(
    site, is_user_managed
) -> None:
    async with rounds_of(site, is_user_managed=is_user_managed) as rounds:
        for step in range(1, MAX_STEPS):
            new = with_global(site.content({"a": 1, f"b{step}": 2}), f"maxconn {70 + step}")
            before = site.config.read_bytes()
            if is_user_managed:
                rounds.edit(new)
            else:
                rounds.applier.want(desired(new, "changed"))
            with pytest.MonkeyPatch.context() as patch:
                failure = Failure(patch, step)
                await rounds.run()
            allowed = [new] if is_user_managed else [new, before, rounds.target.file.read_good()]
            assert site.config.read_bytes() in allowed, step
            await site.haproxy.wait_ready()
            rounds.applier.reconfigure(SETTINGS)
            await rounds.run()
            await rounds.assert_in_effect(new)
            assert (rounds.applier.status, await drained(site)) == (SyncStatus(), []), step
            if len(failure.steps) < step:
                return
    pytest.fail(f"a round has more than {MAX_STEPS} steps")
