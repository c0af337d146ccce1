"""An agent with ``--docker`` keeps its tags equal to the containers that can take traffic. Virtual time."""

import logging
import socket
from contextlib import asynccontextmanager, suppress
from itertools import pairwise

import pytest
import trio

from gossip.agent.docker import sockets
from gossip.agent.docker.announcer import STARTUP_TIMEOUT
from gossip.agent.docker.watcher import (
    FAST_PROBE_PERIOD,
    INSPECTION_RETRY_DELAY,
    MAX_PROBE_INTERVAL,
    PODMAN_RESYNC_INTERVAL,
    RESYNC_INTERVAL,
    WARN_AFTER,
)
from tests.integration.agent.docker.fake_engine import FakeEngine, serving
from tests.integration.agent.harness import ipc, running
from tests.support.isolation import free_block

BLOCK = free_block()
HOST, OTHER_HOST = f"{BLOCK}.1", f"{BLOCK}.2"
MOMENT = 0.4
"""Virtual seconds in which the agent acts on an event. No resync happens that soon."""
LIST = "/containers/json"


@pytest.fixture
def engine(tmp_path, autojump_clock, caplog):
    autojump_clock.jump(1000)
    yield FakeEngine(tmp_path / "docker.sock")
    assert not [record.message for record in caplog.get_records("call") if record.levelno >= logging.ERROR]


@pytest.fixture
def closed_port():
    """Reserve a port of 127.0.0.1, where the agent also probes a port that is published on all addresses."""
    with socket.socket() as reservation:
        reservation.bind(("127.0.0.1", 0))
        yield reservation.getsockname()[1]


@asynccontextmanager
async def following(engine, **settings):
    settings |= {"docker": True, "docker_socket": engine.path, "profile": "wan"}  # the fewest timers
    async with serving(engine.serve, engine.path), running("a", HOST, **settings) as agent:
        yield agent


def servers(agent):
    return agent.members()[0].tags.get("svc.web", "").split()


def logged(caplog, message, *fields):
    records = [record for record in caplog.records if record.msg == message]
    return [tuple(getattr(record, field) for field in fields) for record in records]


async def wait_for_request(stream):
    with suppress(trio.BrokenResourceError):
        async with stream:
            await stream.receive_some()


async def test_running_containers_are_announced_before_the_agent_is_ready(autojump_clock, engine, caplog):
    engine.add("one", 8001)
    engine.add("two", 8002, health="unhealthy")
    engine.add("database", 8003, service="")
    engine.add("paused", 8004)["State"]["Paused"] = True
    engine.add("restarting", 8005)["State"]["Restarting"] = True
    engine.add("closed", 0, health=None)
    engine.publish("closed", (OTHER_HOST, 8006))
    engine.delays["/containers/one/json"] = 1.0
    began = trio.current_time()
    async with following(engine) as agent, ipc(agent) as client:
        assert servers(agent) == [":8001"]
        assert trio.current_time() - began < STARTUP_TIMEOUT
        assert await client.ask("stats", 2) == ""
        assert (await client.receive())["containers"] == {
            "one": "web=:8001",
            "two": "web=:8002",
            "paused": "web=:8004",
            "closed": f"web={OTHER_HOST}:8006",
        }
    assert logged(caplog, "following the container engine", "api", "containers") == [("1.41", 5)]
    assert sorted(logged(caplog, "container not announced", "container", "reason")) == [
        ("site-paused", "the container is paused"),
        ("site-two", "the container's health check is failing"),
    ]


@pytest.mark.parametrize("failing", [set(), {"/version"}])
async def test_start_does_not_wait_for_an_empty_or_broken_engine(autojump_clock, engine, failing):
    engine.failing = failing
    began = trio.current_time()
    async with following(engine):
        assert trio.current_time() - began < MOMENT


async def test_start_does_not_wait_for_a_container_that_exits_during_its_inspection(autojump_clock, engine):
    engine.add("one", 8001)
    engine.delays["/containers/one/json"] = 5.0

    async def exit_soon():
        await trio.sleep(MOMENT)
        engine.emit("one", "die")

    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(exit_soon)
        async with following(engine) as agent:
            assert trio.current_time() - began < STARTUP_TIMEOUT
            assert servers(agent) == []


async def test_events_announce_and_withdraw_a_container(autojump_clock, engine, caplog):
    engine.add("one", 8001)
    async with following(engine) as agent:
        engine.add("two", 8002, health="starting")
        engine.emit("two", "start")
        await trio.sleep(MOMENT)
        assert servers(agent) == [":8001"]

        engine.set_health("two", "healthy")
        engine.emit("two", "health_status: healthy")
        await trio.sleep(MOMENT)
        assert servers(agent) == [":8001", ":8002"]

        for name, remaining in (("one", [":8002"]), ("two", [])):
            engine.delays[f"/containers/{name}/json"] = 5.0  # a withdrawal does not wait for an inspection
            engine.emit(name, "kill", signal="15")
            await trio.sleep(0.01)
            assert servers(agent) == remaining
    announced = logged(caplog, "services of containers announced", "servers")
    assert announced == [("web=1",), ("web=2",), ("web=1",), ("none",)]


async def test_containers_that_start_together_cause_one_tag_change(autojump_clock, engine, caplog):
    async with following(engine) as agent:
        for number in range(3):
            engine.add(f"c{number}", 8000 + number)
            engine.emit(f"c{number}", "start")
            await trio.sleep(0.01)
        await trio.sleep(MOMENT)
        assert len(servers(agent)) == 3
    assert logged(caplog, "services of containers announced", "servers") == [("web=3",)]


async def test_response_from_before_an_event_is_not_applied_after_it(autojump_clock, engine):
    async with following(engine) as agent:
        engine.add("one", 8001)
        engine.delays["/containers/one/json"] = 2.0
        for _ in range(2):
            engine.emit("one", "start")
            await trio.sleep(MOMENT)
        engine.delays.clear()
        engine.set_health("one", "unhealthy")
        engine.emit("one", "health_status: unhealthy")
        await trio.sleep(3.0)
        assert servers(agent) == []


@pytest.mark.parametrize(
    ("product", "interval"), [("Engine", RESYNC_INTERVAL), ("Podman Engine", PODMAN_RESYNC_INTERVAL)]
)
async def test_resync_finds_changes_that_had_no_event(autojump_clock, engine, product, interval):
    engine.product = product
    for number, name in enumerate(("stays", "removed", "fails")):
        engine.add(name, 8000 + number)
    async with following(engine) as agent:
        del engine.containers["removed"]
        engine.set_health("fails", "unhealthy")
        engine.add("new", 8003)
        await trio.sleep(interval + MOMENT)
        assert servers(agent) == [":8000", ":8003"]

        engine.publish("stays", ("0.0.0.0", 8004))  # the list does not show this change
        engine.requests.clear()
        await trio.sleep(3 * interval)
        assert servers(agent) == [":8003", ":8004"]
        assert len(engine.requests) == 3 * 2


async def test_resync_withdraws_the_last_container(autojump_clock, engine):
    engine.add("one", 8001)
    async with following(engine) as agent:
        engine.containers.clear()
        await trio.sleep(RESYNC_INTERVAL + MOMENT)
        assert servers(agent) == []


async def test_container_that_is_gone_at_its_inspection_is_withdrawn(autojump_clock, engine):
    engine.add("one", 8001)
    async with following(engine) as agent:
        engine.emit("one", "unpause")
        engine.containers.clear()
        await trio.sleep(MOMENT)
        assert servers(agent) == []


async def test_servers_stay_announced_while_the_engine_restarts(autojump_clock, engine, caplog):
    engine.add("one", 8001)
    async with following(engine) as agent:
        for _ in range(2):  # the backoff starts over after a connection that has lasted
            engine.requests.clear()
            engine.failing = {"/version"}
            engine.close_event_streams()
            closed_at = trio.current_time()
            await trio.sleep(6.0)
            assert servers(agent) == [":8001"]
            delays = [later - earlier for earlier, later in pairwise([closed_at, *engine.times("/version")])]
            assert delays == pytest.approx([0.5, 1.0, 2.0, 2.0])
            engine.failing = set()
            await trio.sleep(5.0)
        engine.emit("one", "die")
        await trio.sleep(MOMENT)
        assert servers(agent) == []
    assert logged(caplog, "cannot follow the container engine: retrying", "reason") == [
        ("the Docker daemon closed the event stream",),
        ("the Docker daemon rejected GET /version: out of order",),
    ]


async def test_agent_subscribes_again_after_a_failed_resync(autojump_clock, engine, caplog):
    async with following(engine):
        engine.failing = {LIST}
        await trio.sleep(RESYNC_INTERVAL + 0.1)
        engine.failing = set()
        await trio.sleep(1.0)
        assert len(engine.times("/events")) == 2
    ((reason,),) = logged(caplog, "cannot follow the container engine: retrying", "reason")
    assert reason.endswith(f"{LIST}: out of order")


async def test_failing_inspection_is_retried_and_does_not_delay_other_containers(
    autojump_clock, engine, caplog
):
    async with following(engine) as agent:
        engine.failing = {"/containers/one/json"}
        await trio.sleep(1.0)
        for name, port in (("one", 8001), ("two", 8002)):
            engine.add(name, port)
            engine.emit(name, "start")
        await trio.sleep(MOMENT)
        assert servers(agent) == [":8002"]
        await trio.sleep(2 * INSPECTION_RETRY_DELAY)
        engine.failing = set()
        await trio.sleep(INSPECTION_RETRY_DELAY)
        assert servers(agent) == [":8001", ":8002"]
        assert len(engine.times("/containers/one/json")) <= 5
    assert logged(caplog, "cannot inspect a container: retrying", "container") == [("one",)]


@pytest.mark.parametrize(
    ("published_on", "announced"),
    [("0.0.0.0", ""), (OTHER_HOST, OTHER_HOST)],
    ids=["any address", "one address"],
)
async def test_container_without_health_check_is_announced_once_it_listens(
    autojump_clock, engine, closed_port, published_on, announced
):
    port = closed_port
    engine.add("one", 0, health=None)
    engine.publish("one", (published_on, port))
    address = (announced or HOST, port)
    async with following(engine) as agent:
        await trio.sleep(1.0)
        assert servers(agent) == []
        async with serving(trio.SocketStream.aclose, address):  # Docker's proxy, without an application
            await trio.sleep(1.0)
            assert servers(agent) == []
        async with serving(wait_for_request, address):
            await trio.sleep(MOMENT)
            assert servers(agent) == [f"{announced}:{port}"]


async def test_old_address_is_withdrawn_before_the_new_one_accepts_connections(autojump_clock, engine):
    async def greet(stream):
        async with stream:
            await stream.send_all(b"220 ready\r\n")

    engine.add("one", 0, health=None)
    engine.publish("one", (OTHER_HOST, 8001))
    async with serving(greet, (OTHER_HOST, 8001)), following(engine) as agent:
        assert servers(agent) == [f"{OTHER_HOST}:8001"]
        engine.publish("one", (OTHER_HOST, 8002))
        engine.emit("one", "unpause")
        await trio.sleep(MOMENT)
        assert servers(agent) == []


async def test_probes_slow_down_to_a_limit(autojump_clock, engine):
    probes = []

    async def close(stream):
        probes.append(trio.current_time())
        await stream.aclose()

    engine.add("one", 0, health=None)
    engine.publish("one", (OTHER_HOST, 8003))
    async with serving(close, (OTHER_HOST, 8003)), following(engine):
        await trio.sleep(FAST_PROBE_PERIOD + 4 * MAX_PROBE_INTERVAL)
    intervals = [later - earlier for earlier, later in pairwise(probes)]
    assert intervals[:20] == pytest.approx([0.1] * 20)
    assert intervals[-3:] == pytest.approx([3.2, MAX_PROBE_INTERVAL, MAX_PROBE_INTERVAL])


async def test_only_containers_that_are_overdue_cause_a_warning(autojump_clock, engine, caplog):
    def overdue():
        return {name for (name,) in logged(caplog, "container not announced yet", "container")}

    engine.add("closed", 0, health=None)
    engine.publish("closed", (OTHER_HOST, 8004))
    engine.add("default-check", 8001, health="starting")
    engine.add("rare-check", 8002, health="starting")["Config"]["Healthcheck"] = {"Interval": 300 * 10**9}
    engine.add("unhealthy", 8003, health="unhealthy")
    engine.add("paused", 8005, health="starting")["State"]["Paused"] = True
    engine.add("job", 8006, health="starting", labels={"com.docker.compose.oneoff": "True"})
    async with following(engine):
        await trio.sleep(WARN_AFTER - 1)
        assert overdue() == set()
        await trio.sleep(2 * RESYNC_INTERVAL)
        assert overdue() == {"site-closed", "site-rare-check"}
        await trio.sleep(WARN_AFTER)
        assert overdue() == {"site-closed", "site-rare-check", "site-default-check"}
    reasons = logged(caplog, "container not announced", "container", "reason")
    assert len(reasons) == 5
    assert ("site-job", "one-off containers of 'compose run' do not get traffic") in reasons


async def test_invalid_labels_are_logged_once_and_affect_only_their_container(autojump_clock, engine, caplog):
    engine.add("canary", 8001, labels={"gossip.weight": "5"})
    engine.add("typo", 8002, labels={"gossip.weight": "heavy"})
    engine.add("lost", 8003, labels={"gossip.network": "front"})
    engine.add("job", 8004, labels={"com.docker.compose.oneoff": "True"})
    async with following(engine) as agent:
        await trio.sleep(5 * RESYNC_INTERVAL)
        assert servers(agent) == [":8001", ":8002"]
        assert [value for tag, value in agent.members()[0].tags.items() if tag != "svc.web"] == ["8001@5"]
    assert logged(caplog, "container weight ignored", "container") == [("site-typo",)]
    assert logged(caplog, "container not announced: its labels do not fit", "container", "reason") == [
        ("site-lost", "the container has no address in the network 'front'; its networks are: none")
    ]


async def test_addresses_come_from_the_default_renamed_or_shared_network(autojump_clock, engine):
    def attach(container, **addresses):
        networks = {name: {"IPAddress": address} for name, address in addresses.items()}
        container["NetworkSettings"]["Networks"] = networks

    compose = {"gossip.network": "front", "com.docker.compose.project": "shop"}
    engine.networks["renamed"] = {"Labels": {"com.docker.compose.network": "front"}}
    engine.networks["bare"] = {"Labels": None}
    attach(engine.add("plain", 0, service="web:81"), site=f"{BLOCK}.11")
    composed = engine.add("composed", 0, service="web:82", labels=compose)
    attach(composed, deleted=f"{BLOCK}.8", bare=f"{BLOCK}.9", renamed=f"{BLOCK}.12")
    attach(engine.add("vpn", 0, service=""), site=f"{BLOCK}.13")
    engine.add("sidecar", 0, service="web:83", mode="container:vpn")
    engine.add("orphan", 0, service="web:84", mode="container:removed")
    async with following(engine, docker_network="site") as agent:
        assert servers(agent) == [f"{BLOCK}.11:81", f"{BLOCK}.12:82", f"{BLOCK}.13:83"]
        engine.containers["vpn"]["State"]["Running"] = False
        engine.emit("vpn", "die")
        await trio.sleep(MOMENT)
        assert servers(agent) == [f"{BLOCK}.11:81", f"{BLOCK}.12:82"]


async def test_omitted_containers_are_logged_once(autojump_clock, engine, caplog):
    engine.add("api", 9000, service="api")
    for number in range(6):
        engine.add(f"c{number}", 8000 + number)
    async with following(engine, tags={"svc.api": ":80", "filler": "x" * 450}) as agent:
        omitted = 6 - len(servers(agent))
        engine.emit("api", "die")
        await trio.sleep(MOMENT)
        assert agent.members()[0].tags["svc.api"] == ":80"
    assert logged(caplog, "containers left out: the tags of this agent are full", "places") == [(omitted,)]
    assert logged(caplog, "containers left out: the agent itself has this service", "services") == [("api",)]


async def test_agent_does_not_switch_to_podman_while_docker_restarts(
    autojump_clock, engine, tmp_path, monkeypatch, caplog
):
    podman = FakeEngine(tmp_path / "podman.sock")
    monkeypatch.setattr(sockets, "DOCKER_SOCKET", engine.path)
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    monkeypatch.setenv("CONTAINER_HOST", f"unix://{podman.path}")
    engine.add("one", 8001)
    async with running("a", HOST, docker=True) as agent:
        ((reason,),) = logged(caplog, "cannot follow the container engine: retrying", "reason")
        assert reason == f"no such file or directory (other sockets looked for: {podman.path})"
        async with serving(engine.serve, engine.path):
            await trio.sleep(1.0)
        (tmp_path / "docker.sock").unlink()
        async with serving(podman.serve, podman.path):
            await trio.sleep(5.0)
        assert (servers(agent), podman.requests) == ([":8001"], [])
