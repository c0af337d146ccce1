"""An agent embedded in a Trio program."""

import logging
import os
import pickle
import signal
import socket
import sys
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

import gossip
from gossip.agent import events as events_module
from gossip.agent import service
from gossip.serving.log.handlers import Logfmt
from tests.integration.agent.harness import eventually
from tests.integration.agent.keys_harness import OLD
from tests.integration.library.harness import DEAD_SEED, address, names, settings
from tests.support.isolation import free_block


@asynccontextmanager
async def opened(name, **others):
    """Open an agent that stops without leaving, because a leave takes seconds."""
    async with gossip.open_agent(settings(name, **others)) as agent:
        yield agent
        agent.stop()


async def test_host_program_is_not_modified():
    def state():
        root = logging.getLogger()
        handlers = [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)]
        levels = (root.level, logging.getLogger("gossip").level)
        return handlers, levels, list(root.handlers), sys.getswitchinterval()

    before = state()
    async with opened("a"):
        assert state() == before
    assert state() == before


async def test_directly_built_settings_behave_as_on_the_command_line(tmp_path):
    key_file = tmp_path / "key"
    key_file.write_text(OLD)
    async with (
        opened("keyed", encrypt_key=OLD) as keyed,
        opened("keyless") as keyless,
        opened(
            "",
            encrypt_file=key_file,
            services={"web": 8001},
            tags={"rack": 7},
            retry_join=f"{address(keyless)},{address(keyed)}",
        ),
    ):
        await keyed.wait_joined()
        _, member = keyed.members()
        assert (member.name, member.tags) == (socket.gethostname(), {"svc.web": "8001", "rack": "7"})
        assert names(keyless) == ["keyless"]


@pytest.mark.parametrize(
    ("bad", "message"),
    [
        ({"profile": "fast"}, "profile: expected one of lan, wan, local, got 'fast'"),
        ({"log_level": "loud"}, "log_level: expected one of"),
        ({"encrypt_file": "/no/such/key"}, "/no/such/key"),
        ({"tags": {"a": None}}, "tags: expected a table of strings"),
        ({"advertise": "0.0.0.0"}, "advertise: cannot advertise 0.0.0.0"),
        ({"retry_join": "a:b"}, "retry_join: 'a:b' has the port 'b'"),
    ],
)
async def test_bad_setting_is_rejected_before_a_socket_opens(bad, message):
    """The port is taken, so an agent that opened its socket first would raise `StartError`."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        config = settings("a", bind=f"127.0.0.1:{taken.getsockname()[1]}", **bad)
        with pytest.raises(gossip.ConfigError, match=message):
            async with gossip.open_agent(config):
                pytest.fail("the agent has started")
        with pytest.raises(gossip.ConfigError, match=message):
            await service.run(config)


async def test_events_that_are_read_late_describe_their_own_moment():
    async with opened("old") as old:
        with old.events() as events, old.events() as live:
            joining = settings("new", start_join=(address(old),), tags={"v": "1"})
            async with gossip.open_agent(joining) as new:
                await old.wait_joined()
                listed = old.members()[1]
                new.set_tags({"v": 2})
                while not isinstance(await anext(live), gossip.MemberUpdated):
                    pass
                new.send_event("deploy", b"v2")
                while not isinstance(await anext(live), gossip.UserEventReceived):
                    pass
            me, joined, updated, sent, left = [await anext(events) for _ in range(5)]
    assert (type(me), me.member.name) == (gossip.MemberJoined, "old")
    assert [(type(e), e.member.status.name, e.member.tags) for e in (joined, updated, left)] == [
        (gossip.MemberJoined, "ALIVE", {"v": "1"}),
        (gossip.MemberUpdated, "ALIVE", {"v": "2"}),
        (gossip.MemberLeft, "LEFT", {"v": "2"}),
    ]
    assert (sent.event.name, sent.event.payload) == ("deploy", b"v2")
    assert isinstance(listed, gossip.SerfMember)
    assert listed == joined.member == pickle.loads(pickle.dumps(listed))
    with pytest.raises(AttributeError, match="immutable"):
        joined.member.status = gossip.MemberStatus.LEFT


async def test_block_starts_alone_with_a_dead_seed_and_can_join_later(nursery):
    async with opened("a", retry_join=DEAD_SEED) as a, opened("b") as b:
        joined = trio.Event()

        async def wait():
            await a.wait_joined()
            joined.set()

        nursery.start_soon(wait)
        with pytest.raises(gossip.JoinError, match=r"no seed answered: .*connection refused"):
            await a.join(DEAD_SEED)
        with pytest.raises(gossip.ConfigError, match="seeds: 'a:b' has the port"):
            await a.join(["a:b"])
        assert not joined.is_set()
        assert await a.join([DEAD_SEED, address(b)]) == 1
        await joined.wait()
        assert names(a) == ["a", "b"]


async def test_query_ends_when_the_selected_members_have_responded():
    """Without that rule, each query would outlast the test."""
    echo = ("query:echo=cat",)
    async with (
        opened("a") as a,
        opened("b", start_join=address(a), event_handlers=echo, tags={"role": "web"}),
    ):
        await a.wait_joined()
        assert await a.query("echo", b"hi\n", tags={"role": "^w"}, timeout=3600) == {"b": b"hi\n"}
        assert await a.query("echo", b"ho\n", nodes="b", timeout=3600) == {"b": b"ho\n"}
        assert await a.query("echo", nodes=["nobody"], timeout=3600) == {}
        assert await a.query("unanswered", timeout=0.01) == {}


async def test_bad_arguments_are_rejected_and_change_nothing():
    async with opened("a", tags={"v": "1"}) as agent:
        with pytest.raises(gossip.ConfigError, match="tags: expected a string"):
            agent.set_tags({"v": None})
        with pytest.raises(TypeError, match="payload must be bytes, not str"):
            agent.send_event("deploy", "v2")
        with pytest.raises(gossip.ConfigError, match="query 'q'"):
            await agent.query("q", tags={"role": "("})
        with pytest.raises(gossip.ConfigError, match="timeout"):
            await agent.query("q", timeout=0)
        assert agent.members()[0].tags == {"v": "1"}


async def test_check_member_probes_immediately():
    async with opened("a") as a, opened("b", start_join=address(a)):
        await a.wait_joined()
        before = a.driver.node.swim.detector.probes
        assert a.check_member("b")
        assert a.driver.node.swim.detector.probes == before + 1
        assert not a.check_member("nobody")


async def test_stop_ends_every_wait():
    async def interrupted(call):
        with pytest.raises(gossip.GossipError, match="agent a has stopped"):
            await call()

    async with opened("a") as agent, trio.open_nursery() as nursery:
        nursery.start_soon(interrupted, agent.wait_joined)
        nursery.start_soon(interrupted, lambda: agent.query("unanswered", timeout=3600))
        with agent.events() as events:
            await trio.testing.wait_all_tasks_blocked()
            agent.stop()
            assert [event.member.name async for event in events] == ["a"]
        await agent.leave()
        await interrupted(lambda: agent.join(DEAD_SEED))


async def test_exception_in_the_block_propagates_unchanged():
    with pytest.raises(ZeroDivisionError):
        async with opened("a"):
            _ = 1 / 0


async def test_traceback_keeps_the_exception_that_the_block_was_handling():
    async def program():
        async with opened("a"):
            try:
                {}["first"]
            except KeyError:
                raise ValueError("second")  # noqa: B904 - the implicit chain is the subject

    with pytest.raises(ValueError, match="second") as caught:
        await program()
    assert isinstance(caught.value.__context__, KeyError)
    assert not caught.value.__suppress_context__


async def test_standard_formatter_shows_the_fields_once(caplog):
    caplog.set_level(logging.INFO)
    async with opened("a"), opened("b", retry_join=DEAD_SEED):
        await eventually(lambda: "join failed: retrying" in caplog.text, "the failed join")
    record = next(record for record in caplog.records if record.msg == "join failed: retrying")
    for line in (logging.Formatter().format(record), Logfmt().format(record)):
        assert line.count(" reason=") == 1
        assert DEAD_SEED in line
    assert 'msg="join failed: retrying" ' in Logfmt().format(record)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")  # Python 3.12 warns if there are threads
async def test_forked_worker_keeps_no_port_and_no_lock(tmp_path):
    host = f"{free_block()}.1"
    held = {
        "bind": f"{host}:7946",
        "rpc_addr": f"{host}:7373",
        "http": f"{host}:7374",
        "snapshot_path": tmp_path / "snapshot",
    }
    ours, workers = socket.socketpair()
    with ours, workers:
        async with opened("a", **held):
            if (worker := os.fork()) == 0:
                ours.close()
                workers.send(b"!")
                workers.recv(1)  # returns when the test has closed its end
                os._exit(0)
            ours.recv(1)
        async with opened("a", **held) as agent:
            assert address(agent) == held["bind"]
    await trio.to_thread.run_sync(os.waitpid, worker, 0)


async def test_failed_join_raises_before_the_block_starts():
    with pytest.raises(gossip.StartError, match=r"agent a stopped: no seed answered: .*connection refused"):
        async with opened("a", start_join=DEAD_SEED):
            pytest.fail("the agent has not joined")


async def test_agent_failure_ends_the_block_with_only_that_error():
    async def program():
        async with opened("a") as agent:
            agent.abort()
            await agent.wait_joined()

    with pytest.raises(gossip.StartError, match="agent a stopped"):
        await program()


async def test_slow_event_reader_gets_an_error(monkeypatch):
    monkeypatch.setattr(events_module, "MAX_UNREAD_EVENTS", 2)
    async with opened("a") as agent:
        with agent.events() as events:
            agent.send_event("one", coalesce=False)
            assert (await anext(events)).member.name == "a"
            for _ in range(3):
                agent.send_event("more", coalesce=False)
            with pytest.raises(gossip.GossipError, match="2 events were lost"):
                await anext(events)
