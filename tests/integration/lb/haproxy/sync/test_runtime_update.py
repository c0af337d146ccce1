"""Servers that come, move and go without a reload, with a real HAProxy."""

import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import msgspec
import pytest
import trio

from lb.demo.load import ClientConnection, Load, LoadTarget
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.backend.old_worker_routing import MAP
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import renew_digest
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync import runtime_or_reload
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.runtime_update import Mode, ServerUpdate
from lb.haproxy.sync.worker_record import RECORD_NAME
from lb.policy.holds import WantedStates
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.custom_config import Client
from tests.integration.lb.haproxy.sync.applier_harness import (
    QUICK,
    applying,
    delay_reloads,
    desired,
    drained,
    full_rounds,
    runs,
)
from tests.integration.lb.haproxy.sync.external_changes_harness import command, reload_by_hand, reloads
from tests.integration.lb.haproxy.sync.runtime_update_harness import names, serve, start
from tests.integration.lb.log_events import logged
from tests.support.real_haproxy import HOST, Gate, HAProxySite, web_servers
from tests.support.unix_server import forward, serving_unix
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_server_comes_moves_and_goes_without_a_reload(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    async with web_servers("a", "b", "c") as ports:
        a, b, c = (ports[name] for name in "abc")
        async with site.running(site.content({"a": a})), applying(site) as applier:
            await start(site, applier, site.content({"a": a}))
            applier.want(desired(site.content({"a": a, "b": b}), "b joined"))
            await serve(site, "a", "b")
            applier.want(desired(site.content({"a": a, "b": c}), "b moved"))
            await runs(site, site.content({"a": a, "b": c}))  # a request in flight could cause a reload
            await serve(site, "a", "c")
            last = site.content({"b": c})
            applier.want(desired(last, "a left"))
            await serve(site, "c")
            await runs(site, last)
            await eventually_async(lambda: _has_only(site, "b"))
            assert await reloads(site) == 0
            assert site.config.read_bytes() == last
            await eventually_async(lambda: len(logged(caplog, "lb.swap")) == 3)
    assert [swap.path for swap in logged(caplog, "lb.swap")] == ["runtime"] * 3


async def test_connection_that_is_busy_during_a_move_gets_no_further_request(site: HAProxySite) -> None:
    gate = Gate()
    async with web_servers("old", gate=gate) as old, web_servers("new") as new:
        first, moved = site.content({"a": old["old"]}), site.content({"a": new["new"]})
        async with site.running(first), applying(site) as applier:
            await start(site, applier, first)
            client, first_worker = Client(site), await site.haproxy.identity()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(client.get, keep_alive=True))
                await eventually_async(lambda: gate.requests)
                applier.want(desired(moved, "a moved"))
                await runs(site, moved)
                gate.open()
            await client.get(keep_alive=True)  # an old worker may serve one more request
            assert await client.get() == "new"
            table = await site.haproxy.runtime.table()
            assert (table.worker != first_worker) == table.reuses_moved_connections


async def test_move_reloads_if_haproxy_does_not_say_whether_the_server_stayed_idle(site) -> None:
    admin, path, moves = site.sockets.admin, site.directory / "r.sock", []

    async def relay(client: trio.SocketStream) -> None:
        line = await client.receive_some()
        if b"set server web/a addr" in line:
            moves.append(line)
        elif moves and b"show stat #" in line:  # only the readings of single backends
            await trio.sleep_forever()
        with suppress(OSError, trio.BrokenResourceError):
            await client.send_all(await forward(line, admin))

    first, moved = site.content({"a": 1}), site.content({"a": 2})
    async with site.running(first):
        if not (await site.haproxy.runtime.table()).reuses_moved_connections:
            pytest.skip("this HAProxy closes the connections to a former address")
        site.haproxy = HAProxy(msgspec.structs.replace(site.sockets, admin=path))
        async with serving_unix(path, relay), applying(site) as applier:
            await start(site, applier, first)
            applier.want(desired(moved, "a moved"))
            await runs(site, moved)
            await eventually_async(partial(reloads, site))


async def test_old_worker_avoids_a_busy_server_that_has_moved(site: HAProxySite) -> None:
    gate = Gate()
    async with web_servers("old", "b", "new", gate=gate) as ports:
        first, moved = (site.content({"a": ports[name], "b": ports["b"]}) for name in ("old", "new"))
        async with site.running(first), applying(site) as applier, trio.open_nursery() as nursery:
            await start(site, applier, first)
            for _ in range(2):
                nursery.start_soon(Client(site).get)
            await eventually_async(lambda: gate.requests == 2)
            applier.want(desired(moved, "a moved"))
            await runs(site, moved)
            if (await site.haproxy.runtime.table()).reuses_moved_connections:
                await eventually_async(partial(_steers, site, "b"))
            gate.open()


async def test_a_server_that_serves_before_any_file_has_it_is_not_added_anew(site: HAProxySite) -> None:
    """As after a crash between commands and record; a new server would be DOWN until its checks pass."""

    async def is_used() -> bool:
        return (await site.haproxy.observer.view()).servers[ServerName("web", "b")].is_usable

    async with web_servers("a", "b") as ports:
        old, new = site.content({"a": ports["a"]}), site.content(ports)
        async with site.running(old):
            runtime, change = (
                site.haproxy.runtime,
                runtime_or_reload.find_change(parse_config(old), parse_config(new)),
            )
            await runtime.change_servers(change, await runtime.table())
            await eventually_async(is_used)
            await runtime.change_servers(change, await runtime.table())
            assert await is_used()


async def _has_one_worker(site: HAProxySite) -> bool:
    processes = await site.haproxy.processes()
    return processes is not None and not processes.old_workers


async def _has_only(site: HAProxySite, *wanted: str) -> bool:
    return await names(site) == set(wanted)


@asynccontextmanager
async def replaced_under_a_request(
    site: HAProxySite, slow: dict[str, int], quick: dict[str, int], gate: Gate
) -> AsyncIterator[tuple[ConfigApplier, Load]]:
    """Replace a server by another while it still answers a request."""
    old, new = site.content(slow), site.content(quick)
    load = Load(LoadTarget(HOST, site.port))
    async with site.running(old), trio.open_nursery() as nursery, applying(site) as applier:
        await start(site, applier, old)
        nursery.start_soon(partial(load.run_client, keep_alive=True))
        await eventually_async(lambda: gate.requests)
        load.stop()
        applier.want(desired(new, "replaced"))
        await runs(site, new)
        assert await names(site) == {"slow", "b"}
        yield applier, load
        gate.open()


async def test_removed_server_finishes_its_request_before_it_is_deleted(site: HAProxySite) -> None:
    gate = Gate()
    async with web_servers("slow", gate=gate) as slow, web_servers("b") as quick:
        async with replaced_under_a_request(site, slow, quick, gate) as (_, load):
            gate.open()
            await eventually_async(lambda: _has_only(site, "b"))
        assert load.tally.failures == {}
        assert load.tally.sent == 1


async def test_every_request_is_served_between_the_commands_that_replace_all_servers(site) -> None:
    admin, path, served_by = site.sockets.admin, site.directory / "r.sock", []

    async def relay(client: trio.SocketStream) -> None:
        line = await client.receive_some()
        response = await forward(line, admin)
        if b"set server" in line:
            served_by.append(await Client(site).get())
        await client.send_all(response)

    async with web_servers("a", "b") as ports:
        old, new = site.content({"a": ports["a"]}), site.content({"b": ports["b"]})
        async with site.running(old), serving_unix(path, relay):
            runtime = HAProxy(msgspec.structs.replace(site.sockets, admin=path)).runtime
            change = runtime_or_reload.find_change(parse_config(old), parse_config(new))
            await runtime.change_servers(change, await runtime.table())
    assert set(served_by) <= {"a", "b"}
    assert served_by[-1] == "b"


async def test_removed_server_is_drained_although_haproxy_refuses_a_new_server(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports:
        old, new = site.content(ports), site.content({"a": ports["a"], "c": ports["b"]})
        change = runtime_or_reload.find_change(parse_config(old), parse_config(new))
        refused = msgspec.structs.replace(change.added[0], options=("no-such-option",))
        async with site.running(old):
            runtime = site.haproxy.runtime
            with pytest.raises(HAProxyError, match="refused to change its servers"):
                await runtime.change_servers(
                    msgspec.structs.replace(change, added=(refused,)), await runtime.table()
                )
            assert await drained(site) == ["b"]


async def test_last_server_keeps_serving_if_haproxy_refuses_its_successor(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports:
        old, new = site.content({"a": ports["a"]}), site.content({"b": ports["b"]})
        change = runtime_or_reload.find_change(parse_config(old), parse_config(new))
        refused = msgspec.structs.replace(change.added[0], options=("no-such-option",))
        async with site.running(old):
            runtime = site.haproxy.runtime
            with pytest.raises(HAProxyError, match="refused to change its servers"):
                await runtime.change_servers(
                    msgspec.structs.replace(change, added=(refused,)), await runtime.table()
                )
            assert await Client(site).get() == "a"


async def test_server_in_maintenance_is_removed_without_a_reload(site: HAProxySite, caplog) -> None:
    caplog.set_level("INFO")
    async with web_servers("a", "b") as ports:
        both, one = site.content(ports), site.content({"a": ports["a"]})
        async with site.running(both), applying(site) as applier:
            await start(site, applier, both)
            states, held = applier._target.admin_states, [ServerName("web", "b")]
            states.drain(held)
            states.want(WantedStates(maintenance=frozenset(held)))
            await states.reconcile()
            applier.want(desired(one, "b left"))
            await eventually_async(lambda: logged(caplog, "lb.swap"))
            assert await names(site) == {"a"}
    assert [swap.path for swap in logged(caplog, "lb.swap")] == ["runtime"]


async def test_server_that_returns_takes_requests_again(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports:
        both, one = site.content(ports), site.content({"a": ports["a"]})
        async with site.running(both), applying(site) as applier:
            await start(site, applier, both)
            for _ in range(2):
                applier._target.admin_states.drain({ServerName("web", "b")})
                applier.want(desired(one, "b left"))
                await runs(site, one)
                applier._target.admin_states.drain(())
                applier.want(desired(both, "b returned"))
                await runs(site, both)
                await serve(site, "a", "b")


async def test_server_that_returns_to_its_open_connections_needs_no_reload(site: HAProxySite) -> None:
    gate = Gate()
    async with web_servers("slow", gate=gate) as slow, web_servers("b") as quick:
        async with replaced_under_a_request(site, slow, quick, gate) as (applier, load):
            applier.want(desired(site.content({**slow, **quick}), "slow returned"))
            await runs(site, site.content({**slow, **quick}))
            assert await drained(site) == []
            assert await reloads(site) == 0
        assert load.tally.failures == {}


@pytest.mark.parametrize("edit", [b"option dontlognull", b"no such word"], ids=["reload waits", "refused"])
async def test_a_newcomer_serves_although_its_file_cannot_be_in_force(site: HAProxySite, edit: bytes) -> None:
    config = msgspec.structs.replace(QUICK, min_reload_interval=300.0)
    async with web_servers("a", "b", "c") as ports:
        old = site.content({"a": ports["a"]})
        async with site.running(old), applying(site, config) as applier:
            await start(site, applier, old)
            delay_reloads(applier)
            for servers in ("ab", "abc", "bc"):
                content = site.content({name: ports[name] for name in servers})
                applier.want(desired(content.replace(b"mode http", b"mode http\n    " + edit, 1), servers))
                await serve(site, *servers)
            assert await reloads(site) == 0
            # Whoever reloads meanwhile finds all servers; a file that HAProxy refuses is never there.
            assert (edit in site.config.read_bytes()) is (edit != b"no such word")


@pytest.mark.parametrize("is_refused", [False, True])
async def test_servers_change_although_the_worker_of_somebody_else_awaits_its_reload(
    site: HAProxySite, is_refused: bool
) -> None:
    config = msgspec.structs.replace(QUICK, min_reload_interval=300.0)
    accepts = site.directory / "accepts"
    accepts.touch()
    validator = Validator(("sh", "-c", f"test -e {accepts} || exit 1", "{file}"))
    async with web_servers("a", "b", "c") as ports:
        old = site.content({"a": ports["a"]})
        async with site.running(old), applying(site, config, validator) as applier:
            await start(site, applier, old)
            delay_reloads(applier)
            site.config.touch()  # so nobody can know what the next worker reads
            before = await reload_by_hand(site)
            if is_refused:
                accepts.unlink()
            for servers in ("ab", "b", "bc", "abc"):
                applier.want(desired(site.content({name: ports[name] for name in servers}), servers))
                await serve(site, *servers)
            assert await reloads(site) == before + 1


@pytest.mark.system
async def test_servers_change_in_a_worker_that_somebody_else_made_from_a_file_that_awaited_its_reload(
    site: HAProxySite,
) -> None:
    config = msgspec.structs.replace(QUICK, min_reload_interval=300.0)
    async with web_servers("a", "b", "c", "d") as ports:

        async def want_edited(names: str) -> None:
            content = site.content({name: ports[name] for name in names})
            content = renew_digest(content.replace(b"defaults\n", b"defaults\n    option dontlognull\n"))
            applier._target.admin_states.drain(
                [ServerName("web", name) for name in ports if name not in names]
            )
            applier.want(desired(content, names))
            await serve(site, *names)
            await eventually_async(lambda: site.config.read_bytes() == content)

        old = site.content({"a": ports["a"]})
        async with site.running(old), applying(site, config) as applier:
            await start(site, applier, old)
            delay_reloads(applier)
            await want_edited("a")
            await reload_by_hand(site)
            for servers in ("ab", "bc", "cd", "ad", "ab"):
                await want_edited(servers)


async def test_a_server_that_returns_to_its_open_connections_serves_in_the_worker_of_somebody_else(
    site: HAProxySite,
) -> None:
    config = msgspec.structs.replace(QUICK, min_reload_interval=300.0)
    async with web_servers("a", "b") as ports:
        both = site.content(ports)
        async with site.running(both), applying(site, config) as applier, AsyncExitStack() as stack:
            await start(site, applier, both)
            delay_reloads(applier)
            site.config.touch()
            await reload_by_hand(site)
            for _ in ports:  # a request at each that does not end
                stream = await stack.enter_async_context(await trio.open_tcp_stream(HOST, site.port))
                await stream.send_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n")
            applier.want(desired(site.content({"b": ports["b"]}), "a left"))
            await serve(site, "b")
            assert await names(site) == {"a", "b"}
            applier.want(desired(both, "a returned"))
            await serve(site, "a", "b")


@pytest.mark.parametrize("was_deleted", [True, False])
@pytest.mark.parametrize("is_certain", [True, False], ids=["our worker", "worker of somebody else"])
async def test_a_server_that_returns_serves_even_if_it_was_deleted_a_moment_ago(
    site: HAProxySite, is_certain: bool, was_deleted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate = Gate()
    async with web_servers("slow", gate=gate) as slow, web_servers("b") as quick:
        both, one = site.content({**slow, **quick}), site.content(quick)
        load = Load(LoadTarget(HOST, site.port))
        async with site.running(both), trio.open_nursery() as nursery:
            async with applying(site) as applier:
                await start(site, applier, both)
            target = applier._target

            async def plan(content: bytes) -> ServerUpdate | None:
                config = parse_config(content)
                return await target.updater.plan(config, await target.running.read_table(config))

            if not is_certain:
                monkeypatch.setattr("lb.haproxy.sync.worker_record.START_MARGIN", 60.0)
                site.config.touch()
                await reload_by_hand(site)
                await eventually_async(partial(_has_one_worker, site))
            for _ in range(2):
                nursery.start_soon(partial(load.run_client, keep_alive=True))
            await eventually_async(lambda: gate.requests)
            load.stop()
            leaving = await plan(one)
            assert leaving is not None
            assert leaving.is_trusted is is_certain
            assert await target.updater.perform(leaving)
            if is_certain:
                await target.running.known.save_as_good(parse_config(one))
            assert await names(site) == {"slow", "b"}
            returning = await plan(both)
            assert returning is not None

            async def is_deleted() -> bool:
                await target.admin_states.delete_removed()
                return await names(site) == {"b"}

            if was_deleted:
                gate.open()
                await eventually_async(is_deleted)
            assert await target.updater.perform(returning)
            gate.open()
            await serve(site, "slow", "b")


async def test_option_that_no_command_accepts_causes_no_reload(site: HAProxySite) -> None:
    """A template of an earlier version has it on each line."""

    def content(count: int) -> bytes:
        servers = {f"s{number}": number for number in range(1, count + 1)}
        return site.content(servers).replace(b" check\n", b" check tcp-ut 2s\n")

    async with site.running(content(0)), applying(site) as applier:
        await start(site, applier, content(0))
        for count in range(1, 3):
            applier.want(desired(content(count), "joined"))
            await runs(site, content(count))
        await full_rounds(applier)
        assert await reloads(site) == 0
        assert applier.swaps == 2


async def test_server_that_joins_gets_a_cookie_from_haproxy(site: HAProxySite) -> None:
    async with web_servers("a") as ports:
        old, new = (
            site.content(servers).replace(
                b"backend web\n",
                b"backend web\n    cookie SRV insert indirect nocache dynamic\n    dynamic-cookie-key k\n",
            )
            for servers in ({}, ports)
        )
        async with site.running(old), applying(site) as applier:
            await start(site, applier, old)
            applier.want(desired(new, "a joined"))
            await runs(site, new)
            await serve(site, "a")
            stream = await trio.open_tcp_stream(HOST, site.port)
            async with stream:
                await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
                answer = await stream.receive_some(10_000)
            assert re.search(rb"set-cookie: SRV=\w+;", answer)
            assert await reloads(site) == 0


@pytest.mark.parametrize("moment", ["swapped", "changing", "noted", "done"])
async def test_next_life_adopts_a_worker_that_was_being_changed(site: HAProxySite, moment: str) -> None:
    """Each moment is what a crash there leaves behind."""
    async with web_servers("a", "b") as ports:
        old, new = site.content({"a": ports["a"]}), site.content(ports)
        async with site.running(old):
            async with applying(site) as applier:
                await start(site, applier, old)
                before = (site.directory / RECORD_NAME).read_bytes()
                applier.want(desired(new, "b joined"))
                await runs(site, new)
                await eventually_async(lambda: (site.directory / ".lb.good").read_bytes() == new)
            if moment != "done":
                record = msgspec.json.decode((site.directory / RECORD_NAME).read_bytes())
                record |= {"coming": record["content"], "content": msgspec.json.decode(before)["content"]}
                (site.directory / RECORD_NAME).write_bytes(msgspec.json.encode(record))
                (site.directory / ".lb.good").write_bytes(old)
            if moment in ("swapped", "changing"):
                digest = old.partition(b"LB_DIGEST ")[2][:64].decode()
                await command(site, f"experimental-mode on;set var proc.LB_DIGEST str({digest})")
            if moment == "changing":  # added, and still in maintenance
                await command(site, "set server web/b state maint")
            if moment == "swapped":
                await command(site, "set server web/b state maint;del server web/b")
                (site.directory / RECORD_NAME).write_bytes(before)
            async with applying(site) as applier:
                applier.want(desired(new, "start"))
                await runs(site, new)
                await serve(site, "a", "b")
                await eventually_async(lambda: (site.directory / ".lb.good").read_bytes() == new)
            assert await reloads(site) == 0


async def test_drain_reaches_the_clients_of_an_old_worker(site: HAProxySite) -> None:
    config = msgspec.structs.replace(QUICK, mode=Mode.RELOAD)
    async with AsyncExitStack() as stack:
        ports = await stack.enter_async_context(web_servers("a", "b"))
        await stack.enter_async_context(site.running(site.content(ports)))
        applier = await stack.enter_async_context(applying(site, config))
        await start(site, applier, site.content(ports))
        clients = [ClientConnection(LoadTarget(HOST, site.port)) for _ in range(12)]
        for client in clients:
            stack.callback(client.close)
        assert {await _name(client) for client in clients} == {"a", "b"}
        more = site.content({**ports, "c": 1})
        applier.want(desired(more, "a reload"))
        await runs(site, more)
        # The first drain may arrive before the new worker is noticed. The second one certainly comes later.
        for held, other in (("b", "a"), ("a", "b")):
            applier._target.admin_states.drain({ServerName("web", held)})
            await eventually_async(partial(_steers, site, other))
        assert {await _name(client) for client in clients} == {"b"}


async def test_old_worker_avoids_a_server_that_fails_its_checks_after_the_reload(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports:
        content = renew_digest(site.content(ports).replace(b"http-keep-alive 10s", b"http-keep-alive 9m"))
        async with site.running(content), applying(site) as applier:
            await start(site, applier, content)
            clients = [Client(site) for _ in range(6)]
            for client in clients:
                await client.get(keep_alive=True)
            changed = renew_digest(content.replace(b"alive 9m", b"alive 8m"))
            applier.want(desired(changed, "a reload"))
            await runs(site, changed)
            await command(site, "set server web/a check-port 1")
            await eventually_async(partial(_steers, site, "b"))
            assert {await client.get() for client in clients} == {"b"}


async def _name(client: ClientConnection) -> str:
    status, name, _ = await client.get(closes=False)
    assert status == 200
    return name


async def _steers(site: HAProxySite, server: str) -> bool:
    found = await site.haproxy.master.wait_until_reachable(trio.current_time() + 10)
    answers = [
        await site.haproxy.master.socket.ask(f"@!{old} get map {MAP} 0/slot/web") for old in found.old_workers
    ]
    return any(f'value="{server}"' in answer for answer in answers)
