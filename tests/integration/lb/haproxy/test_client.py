"""Reloads of a real HAProxy are either confirmed or fail with a reason."""

import errno
from functools import partial

import pytest
import trio

from lb.demo.load import Load, LoadTarget
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError, UnreachableError
from lb.haproxy.api.master import ReloadError
from lb.haproxy.api.reload_state import EMPTY_STATE
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import parse_config
from lb.policy.view import ServerName
from tests.support.file_errors import failing
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.haproxy
DEAD = 1  # no process listens on this port


def web(server: str) -> ServerName:
    return ServerName("web", server)


@pytest.mark.trio
async def test_reload_starts_a_worker_with_the_new_digest_and_servers(site: HAProxySite) -> None:
    old, new = site.content({"a": DEAD}), site.content({"a": DEAD, "b": DEAD + 1})
    async with site.running(old):
        before = await site.haproxy.processes()
        assert before is not None
        assert await site.haproxy.describe_mismatch(parse_config(old)) == ""
        assert "instead of" in await site.haproxy.describe_mismatch(parse_config(new))
        site.config.write_bytes(new)
        took = (await site.haproxy.load_config(parse_config(new))).seconds
        after = await site.haproxy.processes()
        assert after is not None
        assert after.master == before.master
        assert after.worker != before.worker
        assert await site.haproxy.describe_mismatch(parse_config(new)) == ""
        assert took > 0


@pytest.mark.trio
async def test_reload_is_skipped_if_the_worker_already_runs_the_config(site: HAProxySite) -> None:
    content = site.content({"a": DEAD})
    async with site.running(content):
        before = await site.haproxy.processes()
        await site.haproxy.load_config(parse_config(content))
        assert await site.haproxy.processes() == before


@pytest.mark.trio
async def test_invalid_file_fails_the_reload_and_the_old_worker_keeps_running(site: HAProxySite) -> None:
    old = site.content({"a": DEAD})
    async with site.running(old) as supervisor:
        new = site.content({"b": DEAD})
        site.config.write_bytes(new + b"nonsense\n")
        with pytest.raises(ReloadError, match=r"could not start a worker|refused to reload"):
            await site.haproxy.load_config(parse_config(new))
        assert await site.haproxy.describe_mismatch(parse_config(old)) == ""
        await eventually_async(lambda: "nonsense" in supervisor.last_alert)


@pytest.mark.trio
async def test_reload_that_loads_a_different_file_is_an_error(site: HAProxySite) -> None:
    old, meant = site.content({"a": DEAD}), site.content({"b": DEAD + 1})
    async with site.running(old):
        impatient = HAProxy(site.sockets, reload_timeout=8.0, runtime_timeout=5.0)
        with pytest.raises(ReloadError, match="does not have the new configuration: the worker shows"):
            await impatient.load_config(parse_config(meant))


@pytest.mark.trio
async def test_manual_server_changes_are_detected(site: HAProxySite) -> None:
    content = site.content({"a": DEAD, "b": DEAD + 1})
    async with site.running(content):
        await site.haproxy.runtime.set_states([web("b")], AdminState.MAINT)
        await site.haproxy.runtime._socket.ask("del server web/b")
        assert await site.haproxy.describe_mismatch(parse_config(content)) == "missing: web/b"


@pytest.mark.trio
async def test_missing_haproxy_is_reported_with_a_hint(site: HAProxySite, autojump_clock) -> None:
    assert await site.haproxy.processes() is None
    assert await site.haproxy.identity() is None
    with pytest.raises(UnreachableError, match=r"no such socket \(is haproxy running"):
        await site.haproxy.load_config(parse_config(site.content({})))
    assert "no such socket" in await site.haproxy.describe_mismatch(parse_config(site.content({})))


@pytest.mark.trio
async def test_unwritable_state_file_prevents_the_reload(site: HAProxySite) -> None:
    async with site.running(site.content({})):
        site.sockets.state_file.unlink()
        site.sockets.state_file.mkdir()
        (site.sockets.state_file / "x").touch()
        with pytest.raises(HAProxyError, match="cannot write the state file"):
            await site.haproxy.load_config(parse_config(site.content({"a": DEAD})))


@pytest.mark.trio
async def test_reload_applies_a_new_port_and_keeps_a_dead_server_down(site: HAProxySite) -> None:
    async with web_servers("a", "c") as ports, site.running(site.content({"a": DEAD, "b": DEAD + 1})):

        async def is_down() -> bool:
            return all(each.is_down for each in (await site.haproxy.observer.view()).servers.values())

        await eventually_async(is_down)
        old = site.config.read_bytes()
        new = site.content({"a": ports["a"], "b": DEAD + 1, "c": ports["c"]})
        site.config.write_bytes(new)
        await site.haproxy.load_config(parse_config(new), parse_config(old))
        servers = (await site.haproxy.observer.view()).servers
        assert servers[web("a")].address == f"{HOST}:{ports['a']}"
        assert servers[web("b")].is_down, "a dead server must not come back up by a reload"
        assert site.sockets.state_file.read_bytes() == EMPTY_STATE


@pytest.mark.trio
async def test_drained_servers_get_no_requests_and_stay_drained_after_a_reload(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports, site.running(site.content(ports)):
        load = Load(LoadTarget(HOST, site.port))
        await site.haproxy.runtime.set_states([web("a")], AdminState.DRAIN)
        site.config.write_bytes(site.content({**ports, "c": DEAD + 2}))
        await site.haproxy.load_config(parse_config(site.content({**ports, "c": DEAD + 2})))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(load.run_client, keep_alive=True))
            await eventually_async(lambda: load.tally.answered >= 20)
            load.stop()
        assert set(load.tally.by_server) == {"b"}


@pytest.mark.trio
async def test_maintenance_of_servers_without_a_fixed_address_survives_a_reload(site: HAProxySite) -> None:
    own = {"named": "localhost:9", "socket": "/run/none.sock", "bare": HOST, "t1": ""}
    lines = [f"    server {name} {at} weight 100\n" for name, at in own.items() if at]
    lines.append("    server-template t 2 localhost:9 weight 100\n    server a ")
    content = site.content({"a": DEAD}).replace(b"    server a ", "".join(lines).encode())
    async with site.running(content):
        await site.haproxy.runtime.set_states([web(name) for name in own], AdminState.MAINT)
        await site.haproxy.load_config(parse_config(content), must_reload=True)
        assert (await site.haproxy.runtime.table()).not_ready == {web(name): AdminState.MAINT for name in own}


@pytest.mark.trio
async def test_error_for_an_unknown_server_names_the_requested_state(site: HAProxySite) -> None:
    async with site.running(site.content({"a": DEAD})):
        with pytest.raises(HAProxyError, match="refused to set servers to drain: No such server"):
            await site.haproxy.runtime.set_states([web("zz"), web("a")], AdminState.DRAIN)
        assert (await site.haproxy.runtime.table()).not_ready == {web("a"): AdminState.DRAIN}


@pytest.mark.trio
async def test_five_reloads_under_load_drop_no_requests(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports, site.running(site.content(ports)):
        load = Load(LoadTarget(HOST, site.port))
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(partial(load.run_client, keep_alive=True))
                nursery.start_soon(partial(load.run_client, keep_alive=False))
                nursery.start_soon(partial(load.run_client, keep_alive=True, think=lambda: 0.05))
            for number in range(5):
                sent = load.tally.sent
                await eventually_async(lambda sent=sent: load.tally.sent >= sent + 100)
                content = site.content({**ports, f"x{number}": DEAD + number})
                site.config.write_bytes(content)
                await site.haproxy.load_config(parse_config(content))
            load.stop()
        assert load.tally.failures == {}
        assert load.tally.sent == load.tally.answered >= 500


def test_state_file_can_be_emptied(site: HAProxySite) -> None:
    site.haproxy.reset_state_file()
    assert site.sockets.state_file.read_bytes() == EMPTY_STATE


@pytest.mark.trio
async def test_missing_haproxy_is_neither_ready_nor_rerouted(site: HAProxySite, autojump_clock) -> None:
    haproxy = HAProxy(site.sockets, reload_timeout=0.1)
    assert not await haproxy.wait_ready()
    assert not await haproxy.reroute_old_workers()
    assert not await haproxy.lacks_servers(parse_config(site.content({"a": DEAD})))


def test_stale_states_are_removed_even_on_a_full_disk(site: HAProxySite, monkeypatch) -> None:
    state_file = site.sockets.state_file
    monkeypatch.setattr("os.replace", failing(errno.ENOSPC))
    site.haproxy.reset_state_file()
    assert not state_file.exists()
    state_file.write_bytes(EMPTY_STATE + b"stale\n")
    site.haproxy.reset_state_file()
    assert state_file.read_bytes() == EMPTY_STATE
    state_file.chmod(0o400)
    with pytest.raises(HAProxyError, match="cannot empty the state file"):
        site.haproxy.reset_state_file()
    monkeypatch.setattr("os.replace", failing(errno.EACCES))
    with pytest.raises(HAProxyError, match="cannot write the state file"):
        site.haproxy.reset_state_file()
