"""An agent embedded in another Trio program."""

import logging
import pydoc
import re
import signal
import sys

import pytest
import trio

import gossip
import lb
from gossip.agent import events as events_module
from gossip.errors import LocalProtocolError
from tests.integration.agent.harness import PATIENCE
from tests.support.paths import ROOT

PAGE = ROOT / "docs" / "reference" / "python.md"


def settings(name, address, **others):
    return gossip.AgentConfig(node_name=name, bind=f"{address}:7946", rpc_addr="", **others)


@pytest.mark.parametrize(("package", "part"), [(gossip, 0), (lb, 1)], ids=["gossip", "lb"])
def test_documentation_lists_exactly_the_public_names(package, part):
    table = PAGE.read_text().split("import lb")[part]
    rows = [line.split("|")[1] for line in table.splitlines() if line.startswith("| `")]
    assert sorted(re.findall(r"`(\w+)", " ".join(rows))) == sorted(package.__all__)


@pytest.mark.parametrize("package", [gossip, lb])
def test_every_public_name_can_be_imported(package):
    assert all(getattr(package, name) for name in package.__all__)
    with pytest.raises(AttributeError, match="no attribute 'agnet'"):
        package.agnet  # noqa: B018 - it is the access that fails


async def test_host_program_is_not_modified():
    def state():
        root = logging.getLogger()
        handlers = [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)]
        return (*handlers, root.level, list(root.handlers), logging.getLogger("gossip").level), (
            sys.getswitchinterval()
        )

    before = state()
    async with gossip.open_agent(settings("a", "127.1.33.1")):
        assert state() == before
    assert state() == before


async def test_events_yield_current_members_and_then_changes():
    with trio.fail_after(PATIENCE):
        async with gossip.open_agent(settings("old", "127.1.33.2")) as old:
            with old.events() as events:
                assert (await anext(events)).member.name == "old"
                joining = settings("new", "127.1.33.3", start_join=("127.1.33.2",), tags={"role": "app"})
                async with gossip.open_agent(joining) as new:
                    joined = await anext(events)
                    assert isinstance(joined, gossip.MemberJoined)
                    assert (joined.member.name, joined.member.tags) == ("new", {"role": "app"})
                    new.set_tags({"role": "db"})
                    assert (await anext(events)).member.tags == {"role": "db"}
                    new.send_event("deploy", b"v2")
                    assert (await anext(events)).event.payload == b"v2"
                left = await anext(events)
                assert isinstance(left, gossip.MemberLeft)
                assert left.member.status is gossip.MemberStatus.LEFT


async def test_check_member_probes_immediately():
    with trio.fail_after(PATIENCE):
        async with gossip.open_agent(settings("a", "127.1.33.7")) as a:
            with a.events() as events:
                async with gossip.open_agent(settings("b", "127.1.33.8", start_join=("127.1.33.7",))):
                    while (await anext(events)).member.name != "b":
                        pass
                    before = a.driver.node.swim.detector.probes
                    assert a.check_member("b")
                    assert a.driver.node.swim.detector.probes == before + 1
                    assert not a.check_member("nobody")


async def test_exception_in_the_block_propagates_unchanged():
    with pytest.raises(ZeroDivisionError):
        async with gossip.open_agent(settings("a", "127.1.33.4")):
            _ = 1 / 0


async def test_failed_join_raises_before_the_block_starts():
    with pytest.raises(gossip.StartError, match="agent a stopped"):
        async with gossip.open_agent(settings("a", "127.1.33.5", start_join=("127.1.33.99",))):
            pytest.fail("the agent has not joined")


async def test_agent_failure_ends_the_block():
    async def program():
        async with gossip.open_agent(settings("a", "127.1.33.6")) as agent:
            agent.abort()
            await trio.sleep_forever()

    with trio.fail_after(PATIENCE), pytest.raises(gossip.StartError, match="agent a stopped"):
        await program()


async def test_slow_event_reader_gets_an_error(monkeypatch):
    monkeypatch.setattr(events_module, "MAX_UNREAD_EVENTS", 2)
    async with gossip.open_agent(settings("a", "127.1.33.7")) as agent:
        with agent.events() as events:
            agent.send_event("one", coalesce=False)
            assert (await anext(events)).member.name == "a"
            for _ in range(3):
                agent.send_event("more", coalesce=False)
            with pytest.raises(LocalProtocolError, match="2 events were lost"):
                await anext(events)


def test_dir_and_help_show_the_lazy_public_names():
    assert set(gossip.__all__) <= set(dir(gossip))
    assert "open_agent(config" in pydoc.plain(pydoc.render_doc(gossip))
