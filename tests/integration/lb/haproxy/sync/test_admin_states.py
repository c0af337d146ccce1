"""States of servers that outlast their absence from HAProxy's configuration, with a real HAProxy."""

import threading
from contextlib import closing
from functools import partial

import pytest
import trio
from msgspec.structs import replace

from lb.demo.load import Load, LoadTarget
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import UnreachableError
from lb.haproxy.api.master import Master
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync import worker_record
from lb.haproxy.sync.admin_state_rules import required_commands
from lb.haproxy.sync.admin_states import LATE_COMMAND_TIME, AdminStates
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.worker_record import WorkerRecord, read_record, write_record
from lb.policy.holds import WantedStates
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import applying, desired, runs, sync_target
from tests.support.real_haproxy import HOST, Gate, HAProxySite, web_servers
from tests.support.unix_server import forward, serving_unix
from tests.support.waiting import eventually_async

A, B, C = (ServerName("web", name) for name in "abc")


async def state_of(site: HAProxySite, name: ServerName) -> AdminState | None:
    return (await site.haproxy.runtime.table()).states.get(name)


async def has_state(site: HAProxySite, name: ServerName, state: AdminState) -> bool:
    return await state_of(site, name) is state


async def set_between_rounds(site: HAProxySite, applier, name: ServerName, state: AdminState) -> None:
    """Set an operator's state. A round that had just read the old state would take a drain for its own."""
    async with applier._target.admin_states.lock:
        await site.haproxy.runtime.set_states([name], state)


@pytest.mark.haproxy
@pytest.mark.trio
@pytest.mark.parametrize("state", [AdminState.MAINT, AdminState.DRAIN])
async def test_an_operators_state_returns_with_the_server_until_the_operator_ends_it(site, state):
    async with web_servers("a", "b") as ports:
        both, alone = site.content(ports), site.content({"a": ports["a"]})

        async def reboot(applier) -> None:
            applier._target.admin_states.drain({B})  # as for each server that leaves the plan
            applier.want(desired(alone, "b failed"))
            await runs(site, alone)
            applier._target.admin_states.drain(())
            applier.want(desired(both, "b arrived"))
            await runs(site, both)

        async with site.running(both):
            async with applying(site) as applier:
                applier.want(desired(both, "start"))
                await set_between_rounds(site, applier, B, state)
                await reboot(applier)
                assert await state_of(site, B) is state
            async with applying(site) as applier:
                applier.want(desired(both, "start"))
                await reboot(applier)
                assert await state_of(site, B) is state
                await eventually_async(
                    lambda: B in (applier._target.admin_states._present or ())
                )  # it is known to have its state
                await site.haproxy.runtime.set_states([B], AdminState.READY)
                await reboot(applier)
                assert await state_of(site, B) is AdminState.READY


async def knows(site: HAProxySite, *states: tuple[ServerName, AdminState]) -> None:
    """Wait until these states are stored."""
    await eventually_async(lambda: read_record(ConfigFile(site.config, Validator())).manual == states)


@pytest.mark.haproxy
@pytest.mark.trio
async def test_an_operators_drain_outlasts_our_own_drain_while_other_servers_change(site):
    before, after = site.content({"a": 1, "b": 2}), site.content({"a": 1, "b": 2, "c": 3})
    async with site.running(before), applying(site) as applier:
        states = applier._target.admin_states
        applier.want(desired(before, "start"))
        await site.haproxy.runtime.set_states([B], AdminState.DRAIN)
        await knows(site, (B, AdminState.DRAIN))
        states.drain({B})  # as for an unresponsive host
        applier.want(desired(after, "c arrived"))
        await runs(site, after)
        states.drain(())
        await states.reconcile()
        assert await state_of(site, B) is AdminState.DRAIN


async def reload_externally(site: HAProxySite) -> None:
    """Reload as certbot does, and wait until the newest worker is known: a reload of ours may follow."""
    before = await site.haproxy.identity()
    await site.haproxy.master.reload(trio.current_time() + 20)

    async def is_seen() -> bool:
        worker = await site.haproxy.identity()
        record = read_record(ConfigFile(site.config, Validator()))
        return worker != before and record.seen == record.worker == worker

    await eventually_async(is_seen)


@pytest.mark.haproxy
@pytest.mark.trio
async def test_an_operators_state_outlasts_external_reloads_until_the_operator_ends_it(site):
    content = site.content({"a": 1, "b": 2, "c": 3})
    async with site.running(content), applying(site) as applier:
        applier.want(desired(content, "start"))
        applier._target.admin_states.drain({C})
        await site.haproxy.runtime.set_states([A], AdminState.MAINT)
        await site.haproxy.runtime.set_states([B], AdminState.DRAIN)
        await knows(site, (A, AdminState.MAINT), (B, AdminState.DRAIN))
        await reload_externally(site)
        assert await state_of(site, A) is AdminState.MAINT
        assert await state_of(site, B) is AdminState.DRAIN
        await eventually_async(partial(has_state, site, C, AdminState.DRAIN))
        await site.haproxy.runtime.set_states([A, B], AdminState.READY)
        await knows(site)
        await reload_externally(site)
        assert await state_of(site, A) is await state_of(site, B) is AdminState.READY


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_state_that_ended_unobserved_comes_back_only_in_another_worker(site):
    content = site.content({"a": 1, "b": 2})
    async with site.running(content):
        async with applying(site) as applier:
            applier.want(desired(content, "start"))
            await site.haproxy.runtime.set_states([A, B], AdminState.MAINT)
            await knows(site, (A, AdminState.MAINT), (B, AdminState.MAINT))
        await site.haproxy.runtime.set_states([A], AdminState.READY)
        async with applying(site) as applier:
            applier.want(desired(content, "start"))
            await knows(site, (B, AdminState.MAINT))
            assert await state_of(site, A) is AdminState.READY
        await site.haproxy.master.reload(trio.current_time() + 20)
        async with applying(site) as applier:
            applier.want(desired(content, "start"))
            await eventually_async(partial(has_state, site, B, AdminState.MAINT))
            assert await state_of(site, A) is AdminState.READY


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_server_that_left_with_a_request_in_flight_has_its_state_when_it_is_back(site):
    gate = Gate()
    async with web_servers("a", "b", gate=gate) as ports, trio.open_nursery() as nursery:
        both, alone = site.content(ports), site.content({"a": ports["a"]})

        async def request() -> None:
            async with await trio.open_tcp_stream(HOST, site.port) as stream:
                await stream.send_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
                await stream.receive_some()

        async def b_is_busy() -> bool:
            return (await site.haproxy.observer.view()).servers[B].requests > 0

        async with site.running(both), applying(site) as applier:
            applier.want(desired(both, "start"))
            for _ in range(2):  # one for each server
                nursery.start_soon(request)
            await eventually_async(b_is_busy)
            await set_between_rounds(site, applier, B, AdminState.DRAIN)
            applier._target.admin_states.drain({B})
            applier.want(desired(alone, "b failed"))
            await runs(site, alone)
            await eventually_async(lambda: B not in (applier._target.admin_states._present or ()))
            applier._target.admin_states.drain(())
            applier.want(desired(both, "b arrived"))
            await runs(site, both)
            assert await state_of(site, B) is AdminState.DRAIN
            gate.open()
            nursery.cancel_scope.cancel()


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_server_that_comes_drained_is_so_at_once_and_can_be_made_ready(site):
    async with web_servers("a", "b") as ports:
        both, alone = site.content(ports), site.content({"a": ports["a"]})
        async with site.running(alone), applying(site) as applier:
            applier.want(desired(alone, "start"))
            applier._target.admin_states.drain({B})
            applier.want(desired(both, "b arrived"))
            await runs(site, both)
            assert await state_of(site, B) is AdminState.DRAIN
            applier._target.admin_states.drain(())

            async def is_ready() -> bool:
                return await state_of(site, B) is AdminState.READY

            await eventually_async(is_ready)


@pytest.mark.haproxy
@pytest.mark.trio
async def test_one_server_serves_while_two_take_turns(site):
    async with web_servers("a", "b") as ports, site.running(site.content(ports)):
        load, states = (
            Load(LoadTarget(HOST, site.port)),
            sync_target(site).admin_states,
        )
        async with trio.open_nursery() as nursery:
            for turn in range(20):
                states.drain(frozenset([(A, B)[turn % 2]]))
                await states.reconcile()
                if turn == 0:
                    for _ in range(8):
                        nursery.start_soon(partial(load.run_client, keep_alive=True))
            load.stop()
        assert load.tally.failures == {}


def test_the_limit_applies_only_to_states_of_servers_that_haproxy_no_longer_has(tmp_path):
    file = ConfigFile(tmp_path / "haproxy.cfg", Validator())
    names = tuple(ServerName("web", f"s{number}") for number in range(worker_record.MAX_STATES + 1))
    states = tuple((name, AdminState.MAINT) for name in names)
    write_record(file, WorkerRecord(manual=states, drained=names))
    assert read_record(file) == WorkerRecord(manual=states, drained=names)
    assert required_commands(WorkerRecord(manual=states), dict(states), (), ())[1].manual == states
    assert required_commands(WorkerRecord(manual=states), {}, (), ())[1].manual == states[1:]
    assert required_commands(WorkerRecord(), {}, names, ())[1].drained == names, (
        "a reload is about to add them"
    )


def test_damaged_states_are_reported_and_none_is_awaited(tmp_path, caplog):
    (tmp_path / worker_record.MANUAL_NAME).write_bytes(b'[["web"')
    assert read_record(ConfigFile(tmp_path / "haproxy.cfg", Validator())) == WorkerRecord()
    assert "cannot read the states that a person set" in caplog.messages


async def relay_without_confirming_states(stream, admin) -> None:
    """Pass a line to HAProxy at `admin`, but never pass on the response to ``set server``."""
    command = await stream.receive_some()
    response = await forward(command, admin)
    if command.startswith(b"set server"):
        await trio.sleep_forever()
    await stream.send_all(response)


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_drain_is_known_as_ours_after_a_crash_in_the_middle_of_it(site):
    file, relay = ConfigFile(site.config, Validator()), site.directory / "relay.sock"
    handler = partial(relay_without_confirming_states, admin=site.sockets.admin)
    async with site.running(site.content({"a": 1})), serving_unix(relay, handler):
        relayed = HAProxy(replace(site.sockets, admin=relay), runtime_timeout=60.0)
        dying = AdminStates(relayed, WorkerRecordStore(file), trio.lowlevel.checkpoint)
        dying.drain(frozenset({A}))
        async with trio.open_nursery() as crashing:
            crashing.start_soon(dying.reconcile)
            await eventually_async(partial(has_state, site, A, AdminState.DRAIN))
            crashing.cancel_scope.cancel()
        assert await state_of(site, A) is AdminState.DRAIN
        await sync_target(site).admin_states.reconcile()
        assert await state_of(site, A) is AdminState.READY


@pytest.mark.haproxy
@pytest.mark.trio
async def test_drains_are_decided_anew_after_an_external_reload(site):
    async with site.running(site.content({"a": 1, "b": 2})):
        decisions = iter([{A}, {B}])

        async def review() -> None:
            states.drain(next(decisions))

        states = sync_target(site, review=review).admin_states
        states.drain(frozenset({A}))
        assert await states.reconcile() == {A: AdminState.DRAIN}
        assert await states.reconcile() == {}
        before = await site.haproxy.identity()
        await site.haproxy.master.reload(trio.current_time() + 20)

        async def is_there() -> bool:
            return await site.haproxy.identity() not in (None, before)

        await eventually_async(is_there)
        assert await state_of(site, A) is AdminState.DRAIN, "from the state file"
        assert await states.reconcile() == {A: AdminState.READY, B: AdminState.DRAIN}


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_drain_that_ends_while_we_reload_is_not_an_operators_in_the_new_worker(site, monkeypatch):
    async with site.running(site.content({"a": 1, "b": 2})):
        target = sync_target(site)
        states = target.admin_states
        states.drain(frozenset({A}))
        await states.reconcile()
        reload = Master.reload

        async def reload_later(master, deadline):
            """Begin when the states for the new worker are written, and A is needed again."""
            states.drain(frozenset())
            assert await states.reconcile() == {A: AdminState.READY}
            return await reload(master, deadline)

        monkeypatch.setattr(Master, "reload", reload_later)
        other = site.content({"a": 1, "b": 2, "c": 3})
        site.config.write_bytes(other)
        await target.reload(parse_config(other))
        assert await state_of(site, A) is AdminState.DRAIN
        await states.reconcile()
        assert await state_of(site, A) is AdminState.READY


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_server_that_left_and_is_back_before_the_file_changed_stays_and_serves(site):
    content = site.content({"a": 1, "b": 2})
    async with site.running(content):
        states = sync_target(site).admin_states
        await states.reconcile()
        await states._store.update(
            retired=(B,)
        )  # it left while HAProxy refused the file, and has connections
        assert await states.reconcile() == {B: AdminState.DRAIN}
        await states.cancel_removals(parse_config(content))
        assert await states.reconcile() == {B: AdminState.READY}
        assert (await states._store.read()).retired == ()

        await states._store.update(retired=(B,))
        await states.reconcile()
        assert not await states.is_settled()
        await states.delete_removed()
        await states.reconcile()
        assert (await state_of(site, B), await states.is_settled()) == (None, True)


@pytest.mark.haproxy
@pytest.mark.trio
async def test_states_of_a_previous_run_last_until_the_policy_has_decided(site):
    async with site.running(site.content({"a": 1, "b": 2, "c": 3})):
        previous = sync_target(site).admin_states
        previous.drain({A, B})
        previous.want(WantedStates(maintenance=frozenset({B}), when_idle=frozenset({B})))
        assert await previous.reconcile() == {A: AdminState.DRAIN, B: AdminState.MAINT}
        assert (previous.has_drains, await previous.is_settled()) == (True, True)

        states = sync_target(site).admin_states
        states.keep_drains_until_decided()
        assert await states.reconcile() == {}
        assert (await states.set_by_policy(), await states.set_by_operator()) == ({A, B}, {})
        states.want(WantedStates(undecided=frozenset({B, C})))
        assert await states.reconcile() == {A: AdminState.READY}
        states.want(WantedStates())
        assert await states.reconcile() == {B: AdminState.READY}
        states.drain({ServerName("web", "absent")})
        assert not states.has_drains


@pytest.mark.trio
async def test_only_a_change_requests_a_reconciliation(site):
    states = sync_target(site).admin_states
    for change in (partial(states.drain, {A}), partial(states.note_plan, [B], ()), states.forget_removed):
        for is_new in (True, False):
            requested = states.next_invalidation()
            change()
            assert requested.is_set() is is_new
    async with states.reloading() as initial:
        assert (initial, await states.set_by_policy()) == ({A: AdminState.DRAIN}, {A})
        requested = states.next_invalidation()
    assert requested.is_set()
    requested = states.next_invalidation()
    states.want(WantedStates(maintenance=frozenset({A})))
    assert requested.is_set()


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_drain_that_timed_out_stays_ours_while_haproxy_may_still_execute_it(site, mock_clock):
    relay, delayed = site.directory / "relay.sock", []

    async def delay_first_command(stream) -> None:
        async with stream:
            line = await stream.receive_some()
            if line.startswith(b"set server") and not delayed:
                delayed.append(line)
                mock_clock.jump(60)
                await trio.sleep_forever()
            await stream.send_all(await forward(line, site.sockets.admin))

    mock_clock.rate = 1
    async with site.running(site.content({"a": 1})), serving_unix(relay, delay_first_command):
        store = WorkerRecordStore(ConfigFile(site.config, Validator()))
        states = AdminStates(HAProxy(replace(site.sockets, admin=relay)), store, trio.lowlevel.checkpoint)
        mock_clock.rate = 0
        try:
            await states.reconcile()
            states.drain({A})
            with pytest.raises(UnreachableError):
                await states.reconcile()
            states.drain(())
            for commands in ({A: AdminState.READY}, {}):
                assert await states.reconcile() == {}
                assert await states.is_settled() is not bool(commands)
                await site.haproxy.runtime.set_states([A], AdminState.DRAIN)
                assert await states.reconcile() == commands
                mock_clock.jump(LATE_COMMAND_TIME)
        finally:
            mock_clock.rate = 1


@pytest.mark.trio
async def test_a_slow_reading_of_the_record_undoes_nothing_that_was_noted_meanwhile(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    began, is_noted = threading.Event(), threading.Event()

    def read_slowly_at_first(_file: ConfigFile) -> WorkerRecord:
        if not began.is_set():
            began.set()
            is_noted.wait(20)
        return WorkerRecord()

    monkeypatch.setattr("lb.haproxy.sync.record_store.read_record", read_slowly_at_first)
    file = ConfigFile(site.config, Validator())
    file.open()
    with closing(file):
        store = WorkerRecordStore(file)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(store.read)
            await eventually_async(began.is_set)
            await store.update(content="noted")
            is_noted.set()
        assert (await store.read()).content == "noted"
