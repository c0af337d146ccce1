"""Each way out of rotation and back wakes the monitor, reaches HAProxy, and leaves nothing behind."""

from contextlib import asynccontextmanager, contextmanager

import pytest

from lb.haproxy.api.command_socket import UnreachableError
from lb.haproxy.api.reload_state import EMPTY_STATE
from lb.haproxy.api.runtime_commands import ServerChange
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.admin_states import LATE_COMMAND_TIME, MAX_REMOVED
from lb.haproxy.sync.worker_record import read_record
from lb.policy.holds import WantedStates
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import sync_target
from tests.integration.lb.haproxy.sync.external_changes_harness import command

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]
A, B = ServerName("web", "a"), ServerName("web", "b")
READY, DRAIN, MAINT = AdminState.READY, AdminState.DRAIN, AdminState.MAINT
PORTS = {"a": 1, "b": 2}


@contextmanager
def waking(states):
    """Check that the block requests a reconciliation."""
    invalidated = states.next_invalidation()
    assert not invalidated.is_set()
    yield
    assert invalidated.is_set()


@asynccontextmanager
async def stopped(clock):
    """Stop the clock during the block. HAProxy's start and stop need a running clock."""
    clock.rate = 0
    try:
        yield
    finally:
        clock.rate = 1


def hold(states, *servers):
    states.drain(servers)
    with waking(states):
        states.want(WantedStates(maintenance=frozenset(servers), when_idle=frozenset(servers)))


def stored(site):
    return read_record(ConfigFile(site.config, Validator()))


async def test_a_second_cycle_behaves_like_the_first(site):
    states = sync_target(site).admin_states
    cycles = [
        (lambda: states.drain([A]), DRAIN, lambda: states.drain([])),
        (lambda: states.note_plan([A, B], [B]), DRAIN, lambda: states.note_plan([B], [A, B])),
        (lambda: states.note_plan([A, B], [B]), DRAIN, states.forget_removed),
        (lambda: hold(states, A), MAINT, lambda: hold(states)),
    ]
    async with site.running(site.content(PORTS)):
        assert not await states.is_settled()
        await states.reconcile(is_full=False)
        at_rest = stored(site)
        for begin, state, end in cycles * 2:
            with waking(states):
                begin()
            assert await states.affected_backends() == {"web"}
            assert await states.is_settled() is (state is DRAIN)  # a maintenance waits for requests to end
            assert await states.reconcile(is_full=False) == {A: state}
            assert states.has_drains
            assert await states.is_settled()
            assert await states.set_by_policy() == {A}
            assert b" a " in site.sockets.state_file.read_bytes()
            with waking(states):
                end()
            assert await states.reconcile(is_full=False) == {A: READY}
            assert not states.has_drains
            assert await states.affected_backends() == set()
            assert stored(site) == at_rest
            assert site.sockets.state_file.read_bytes() == EMPTY_STATE
            site.haproxy.reset_state_file()
            assert site.sockets.state_file.read_bytes() == EMPTY_STATE


async def test_an_unchanged_drain_causes_no_work_and_a_reload_owns_the_state_file(site):
    states, state_file = sync_target(site).admin_states, site.sockets.state_file
    async with site.running(site.content(PORTS)):
        states.drain([A])
        await states.reconcile()
        invalidated = states.next_invalidation()
        states.drain([A])
        assert not invalidated.is_set()
        await command(site, f"set server {B} state maint")
        with waking(states):
            async with states.reloading():
                assert await states.set_by_operator() == {B: MAINT}
                state_file.unlink()
                states.drain([])
                await states.reconcile()
                assert not state_file.exists()
                states.drain([A])
        await states.reconcile()
        state_file.unlink()
        await states.reconcile()
        assert not state_file.exists()


async def test_drains_of_the_previous_run_last_until_the_first_decision(site):
    states = sync_target(site).admin_states
    async with site.running(site.content(PORTS)):
        for decide in (lambda new: new.drain([]), lambda new: new.want(WantedStates())):
            states.drain([A])
            await states.reconcile()
            states = sync_target(site).admin_states
            states.keep_drains_until_decided()
            assert await states.reconcile() == {}
            decide(states)
            assert await states.reconcile() == {A: READY}


async def test_a_command_without_a_response_is_expected_for_a_limited_time(site, mock_clock):
    mock_clock.rate = 1
    states, admin, away = sync_target(site).admin_states, site.sockets.admin, site.directory / "away"
    async with site.running(site.content(PORTS)), stopped(mock_clock):
        for _ in range(2):
            await states.reconcile()
            table = await site.haproxy.runtime.table()
            states.drain([A])
            admin.rename(away)
            with pytest.raises(UnreachableError):
                await states.reconcile_locked(table)
            away.rename(admin)
            states.drain([])
            mock_clock.jump(2 * LATE_COMMAND_TIME)
            await states.reconcile()
            assert not await states.is_settled()
            await command(site, f"set server {A} state drain")
            assert await states.reconcile() == {A: READY}
            mock_clock.jump(LATE_COMMAND_TIME + 1)
            await states.reconcile()
            assert await states.is_settled()


async def test_a_removed_server_is_deleted_unless_it_has_returned(site):
    states, runtime = sync_target(site).admin_states, site.haproxy.runtime
    async with site.running(site.content(PORTS)):
        await states.reconcile()
        for name in (A, B):
            change, table = ServerChange(removed=(name,)), await runtime.table()
            async with states.changing_servers(change, table):
                await runtime.change_servers(change, table)
        assert stored(site).drained == stored(site).in_transition == stored(site).retired == (A, B)
        with waking(states):
            await states.cancel_removals(parse_config(site.content({"a": 1})))
        await states.reconcile()
        assert not await states.is_settled()
        await states.delete_removed()
        await states.reconcile()
        assert (await runtime.table()).states == {A: READY}
        assert await states.is_settled()


async def test_the_limit_applies_only_to_removed_servers_that_haproxy_may_not_have(site):
    states = sync_target(site).admin_states
    oldest, *recent = (ServerName("web", f"gone-{number}") for number in range(MAX_REMOVED + 1))
    states.note_plan([A, oldest, *recent], [B])
    assert oldest in states.drained
    async with site.running(site.content(PORTS)):
        await states.reconcile()
    states.note_plan([B], [B])
    assert states.drained == {A, *recent}
