"""The rows and notes of the status follow from what happens at a real HAProxy."""

from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest
import trio

from gossip.drain.health_query import HOST_HEALTH, NOTES, decode_notes
from gossip.drain.thresholds import WINDOW
from gossip.serf.queries import QueryRequest
from lb.daemon.reloads import SettingsSource
from lb.policy.view import CheckState, ServerName
from tests.integration.lb.daemon.daemon_harness import (
    records,
    request,
    running,
    second_balancer,
    second_site,
    wait_for_polls,
)
from tests.integration.lb.run_harness import balancing, lb_config, settings_of
from tests.integration.lb.user_config_harness import get
from tests.support.real_haproxy import HOST, free_port
from tests.support.waiting import TIMEOUT, Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

CHECKS = {"health_check": "/up", "health_check_interval": "100ms"}


@asynccontextmanager
async def application(statuses: dict[str, int]):
    """Respond with the status of each path, or else with 200. Yield the port as a tag's value."""

    async def respond(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):  # HAProxy resets the connections of its health checks
            if head := await stream.receive_some():
                status = statuses.get(head.split()[1].decode(), 200)
                await stream.send_all(
                    b"HTTP/1.1 %d X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status
                )

    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, respond, 0, host=HOST))
        yield str(listener.socket.getsockname()[1])
        nursery.cancel_scope.cancel()


def notes_of(status) -> list[tuple[str, str]]:
    return sorted((note["kind"], note["backend"]) for note in status["notes"])


async def test_each_backend_has_its_own_facts_and_notes(site, monkeypatch):
    monkeypatch.setattr("lb.status.traffic_history.SAMPLE_TIME", 0.05)
    backends = {
        "moved": {"basic_auth": "ann:a long random password", "lines": ["default-server backup"]},
        "paused": {"maintenance": True},
    }
    routes = {"*": "web"} | {f"{name}.example": name for name in (*backends, "broken", "closed")}
    backends["web"] = {"eject": False}
    async with (
        application({"/missing": 404}) as good,
        application({"/": 500, "/missing": 500}) as bad,
        application({"/up": 301}) as moved,
        application({"/up": 500}) as broken,
        balancing(site, **CHECKS, routes=routes, backend=backends) as scene,
    ):
        closed = free_port()
        services = {"svc.web": good, "svc.moved": moved, "svc.broken": broken, "svc.closed": str(closed)}
        host = await scene.join("a", **services)
        await scene.join("b", **{"svc.web": bad})
        await scene.runs("a", "a", "a", "a", "b")
        async for attempt in Retry():
            with attempt:
                for path in ("/", "/", "/missing", "/missing"):
                    await get(site, path)
                await wait_for_polls(scene, 1)
                status = await request(site)
                rows = {row["name"]: row for row in status["backends"]}
                web = rows["web"]
                assert (web["is_failing"], web["serving"], web["working"]) == (True, 2, 1)
                assert (web["failing_servers"], web["kept_servers"]) == (["b"], {"b": "off"})
                assert web["recent_responses"] > web["recent_errors"] > web["recent_client_errors"] > 0
                assert web["error_ratio"] == round(web["recent_errors"] / web["recent_responses"], 4)
                rates = [round(web[key] / WINDOW, 1) for key in ("recent_responses", "recent_errors")]
                assert [web["responses_per_second"], web["errors_per_second"]] == rates
                assert web["routes"] == ["*"]
                assert web["failing_since"]
                assert web["recent_traffic"]["history"]
                assert (rows["moved"]["has_only_redirects"], rows["moved"]["protected_paths"]) == (
                    True,
                    ["/"],
                )
                assert rows["paused"]["is_in_maintenance"]
                assert (status["on_backup"], status["unserved"]) == (["moved"], ["broken", "closed"])
                expected = [("connection", "closed"), ("failed requests", "web"), ("health check", "broken")]
                assert notes_of(status) == expected

        query = QueryRequest(name=HOST_HEALTH, payload=NOTES, wants_acks=False, timeout=TIMEOUT)
        async for attempt in Retry():
            with attempt:
                (response,) = await host.queries.collect(query, 1)
                ports, texts = decode_notes(response.payload)
                assert ports == [closed]
                assert any("broken on a: the health check GET /up gets status 500" in text for text in texts)
                assert not any("closed on a" in text for text in texts)

        await request(site, "/v1/drain/a", "POST")
        async for attempt in Retry():
            with attempt:
                assert {backend for _, backend in notes_of(await request(site))} <= {"web"}


async def test_closed_ports_of_another_host_do_not_displace_the_other_notes(site):
    closed = [f"api{number}" for number in range(12)]
    routes = {"*": "web"} | {f"{name}.example": name for name in closed}
    query = QueryRequest(name=HOST_HEALTH, payload=NOTES, wants_acks=False, timeout=TIMEOUT)
    async with application({"/up": 500}) as broken, balancing(site, **CHECKS, routes=routes) as scene:
        await scene.join("a", **{f"svc.{name}": str(free_port()) for name in closed})
        host = await scene.join("b", **{"svc.web": broken})
        async for attempt in Retry():
            with attempt:
                (response,) = await host.queries.collect(query, 1)
                texts = " ".join(decode_notes(response.payload).texts)
                assert "web on b: the health check" in texts
                assert "on a: nothing accepts connections" in texts
                assert "more; run" in texts


async def test_rows_show_which_backend_is_sticky_and_which_is_a_tcp_service(site):
    backends = {"web": {"sticky_cookie": "S"}, "db": {"tcp_listen": f"{HOST}:{free_port()}"}}
    routes = {"*": "web", "a.example": "empty"}
    async with application({}) as port, balancing(site, routes=routes, backend=backends) as scene:
        await scene.join("a", **{"svc.web": port, "svc.db": port})
        await scene.runs("a", "a")
        async for attempt in Retry():
            with attempt:
                rows = (await request(site))["backends"]
                assert [row["name"] for row in rows if row["is_sticky"]] == ["web"]
                assert [row["name"] for row in rows if row["is_tcp"]] == ["db"]


async def test_finding_of_a_freeze_has_its_time_cause_and_remedy(site):
    async with balancing(site) as scene:
        await scene.runs()
        await request(site, "/v1/freeze", "POST")
        findings = (await request(site))["findings"]
    (frozen,) = (each for each in findings if each["text"] == "updates are frozen")
    assert (frozen["kind"], frozen["severity"]) == ("configuration", "warning")
    assert frozen["since"]
    assert frozen["cause"].startswith("frozen: ")
    assert frozen["detail"] == f"{frozen['cause']}; run 'gossip-lb unfreeze' to resume updates"


async def test_server_that_keeps_failing_for_a_moment_has_a_note(site):
    async def poll_until(*, is_down: bool) -> None:
        async for attempt in Retry():
            with attempt:
                await wait_for_polls(scene, 1)
                server = scene.balancer._haproxy.observer.latest.servers[name]
                # A server that awaits its first check is not up yet, so its failure would not count.
                assert (server.is_down, server.is_usable) == (is_down, not is_down)
                assert server.check.state is (CheckState.FAILED if is_down else CheckState.PASSED)
        await wait_for_polls(scene, 2)

    statuses, name = {}, ServerName("web", "a")
    async with application(statuses) as port, balancing(site, **CHECKS) as scene:
        await scene.join_server("a", int(port))
        await scene.runs("a")
        await eventually_async(lambda: scene.balancer._haproxy.observer.latest.servers)
        await poll_until(is_down=False)
        for _ in range(3):
            statuses["/up"] = 500
            await poll_until(is_down=True)
            outcome = str(await request(site, "/v1/undrain/a", "POST"))
            assert "DOWN (health check failed: " in outcome
            statuses.clear()
            await poll_until(is_down=False)
        async for attempt in Retry():
            with attempt:
                assert ("flapping", "web") in notes_of(await request(site))


async def test_notes_name_a_shared_port_an_unapplied_edit_and_a_peer_with_other_routes(
    site, caplog, monkeypatch
):
    async def texts() -> dict[str, str]:
        return {note["kind"]: note["text"] for note in (await request(site))["notes"]}

    monkeypatch.setattr("lb.status.reporter.QUERY_TIMEOUT", TIMEOUT)
    monkeypatch.setattr("lb.status.reporter.RecentResult.get.__defaults__", (0.0,))  # reuse no result
    file = site.directory / "lb.toml"
    settings = settings_of(lb_config(site))._replace(file=file)
    with trio.socket.socket() as other_process:
        other_process.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_REUSEPORT, 1)
        await other_process.bind((HOST, site.port))
        other_process.listen()
        async with running(site, SettingsSource(lambda _: settings)) as scene:
            await eventually_async(lambda: records(caplog, "another process shares haproxy's port"))
            await scene.runs()
            async for attempt in Retry():
                with attempt:
                    assert (await texts()).keys() == {"shared port", "no servers"}

            unapplied = f"the settings in {file} have changes that are not in effect"
            for more, rest in (
                ({"health_check": "/"}, "(health_check); run 'gossip-lb reload'"),
                ({"role": "other"}, "(role); restart gossip-lb"),
            ):
                settings = settings._replace(lb=lb_config(site, **more))
                assert (await texts())["settings"] == f"{unapplied} {rest}"

            async with second_balancer(scene, second_site(site), routes={"a.example": "web"}):
                async for attempt in Retry():
                    with attempt:
                        assert (
                            (await texts()).get("peer settings", "").startswith("lb-2 has different routes")
                        )
