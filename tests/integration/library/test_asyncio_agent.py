"""An agent embedded in an asyncio program."""

import asyncio
import signal
import socket
import traceback
from contextlib import closing
from functools import wraps

import pytest
import trio

import gossip
from tests.integration.library.harness import DEAD_SEED, TIMEOUT, address, names, settings


def under_asyncio(test):
    """Run `test` under asyncio, and check that it leaves neither a task nor a Trio run behind."""

    async def checked(**fixtures):
        async with asyncio.timeout(TIMEOUT):
            await test(**fixtures)
        assert asyncio.all_tasks() == {asyncio.current_task()}
        with pytest.raises(RuntimeError):
            trio.current_time()

    @wraps(test)
    def run(**fixtures):
        asyncio.run(checked(**fixtures), debug=True)

    return run


def assert_port_is_free(where):
    host, _, port = where.rpartition(":")
    socket.create_server((host, int(port))).close()


@under_asyncio
async def test_two_agents_on_one_loop_join_query_and_see_the_leave():
    async with gossip.open_asyncio_agent(settings("a")) as a:
        with a.events() as events:
            async with gossip.open_asyncio_agent(settings("b", event_handlers="query:echo=cat")) as b:
                with pytest.raises(gossip.JoinError):
                    await b.join(DEAD_SEED)
                assert await asyncio.gather(a.wait_joined(), b.join(address(a))) == [None, 1]
                assert await a.query("echo", b"hi\n", nodes=["b"], timeout=3600) == {"b": b"hi\n"}
                b.set_tags({"v": 2})
                assert [(await anext(events)).member.tags for _ in range(3)] == [{}, {}, {"v": "2"}]
                b.send_event("deploy", b"v2")
                assert (await anext(events)).event.payload == b"v2"
            assert isinstance(await anext(events), gossip.MemberLeft)
            a.stop()
            assert [event async for event in events] == []


@under_asyncio
async def test_cancelled_calls_leave_the_agent_usable_and_lose_no_event():
    handler = signal.getsignal(signal.SIGINT)
    async with gossip.open_asyncio_agent(settings("a")) as agent:
        assert signal.getsignal(signal.SIGINT) is handler
        for call in (agent.wait_joined(), agent.query("unanswered", timeout=3600)):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(call, 0.01)
        with agent.events() as events:
            await anext(events)
            reader = asyncio.create_task(anext(events))
            await asyncio.sleep(0.01)
            agent.send_event("deploy")
            reader.cancel()
            assert (await anext(events)).event.name == "deploy"
        assert reader.cancelled()
        agent.stop()


@pytest.mark.parametrize("steps", [0, 1, 2, 5, 20, 200])
@under_asyncio
async def test_repeated_cancellation_at_any_point_closes_the_agent(steps):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        where = f"127.0.0.1:{probe.getsockname()[1]}"

    async def program():
        async with gossip.open_asyncio_agent(settings("a", bind=where)):
            await asyncio.Event().wait()

    task = asyncio.create_task(program())
    for _ in range(steps):
        await asyncio.sleep(0)
    while task.cancel():  # noqa: ASYNC110 - cancels in every step of the loop
        await asyncio.sleep(0)
    assert task.cancelled()
    assert_port_is_free(where)


@pytest.mark.parametrize(
    ("bad", "error"),
    [({"profile": "fast"}, gossip.ConfigError), ({"start_join": DEAD_SEED}, gossip.StartError)],
)
@under_asyncio
async def test_failed_start_raises_before_the_block_starts(bad, error):
    with pytest.raises(error):
        async with gossip.open_asyncio_agent(settings("a", **bad)):
            pytest.fail("the agent has started")


@under_asyncio
async def test_exception_in_the_block_propagates_and_another_agent_can_follow():
    async def program():
        async with gossip.open_asyncio_agent(settings("a")) as agent:
            raise KeyError(agent, address(agent))

    with pytest.raises(KeyError) as caught:
        await program()
    stopped, where = caught.value.args
    with pytest.raises(gossip.GossipError, match="agent a has stopped"):
        await stopped.wait_joined()
    with pytest.raises(gossip.GossipError, match="agent a has stopped"):
        stopped.members()
    async with gossip.open_asyncio_agent(settings("b", bind=where)) as agent:
        assert names(agent) == ["b"]
        agent.stop()


@pytest.mark.parametrize("wait", [lambda _: asyncio.Event().wait(), gossip.AsyncioAgent.wait_joined])
@under_asyncio
async def test_agent_that_has_to_stop_ends_the_block(wait):
    async def program():
        config = settings("a", retry_join=DEAD_SEED, retry_max_attempts=1, retry_interval=1)
        async with gossip.open_asyncio_agent(config) as agent:
            await wait(agent)

    with pytest.raises(gossip.StartError, match="agent a stopped: no seed answered in 2 attempts"):
        await program()


@under_asyncio
async def test_other_thread_can_stop_the_agent_but_not_change_it():
    async with gossip.open_asyncio_agent(settings("a", tags={"v": "1"})) as agent:
        calls = (
            lambda: agent.set_tags({"v": "2"}),
            lambda: agent.send_event("deploy"),
            lambda: agent.check_member("a"),
            lambda: agent.events().__enter__(),
            lambda: asyncio.run(agent.wait_joined()),
            lambda: asyncio.run(agent.leave()),
        )
        for call in calls:
            with pytest.raises(gossip.GossipError, match="agent a runs in another thread"):
                await asyncio.to_thread(call)
        assert [member.tags for member in await asyncio.to_thread(agent.members)] == [{"v": "1"}]
        with agent.events() as events:
            await asyncio.to_thread(agent.stop)
            assert [event.member.name async for event in events] == ["a"]
    await asyncio.to_thread(agent.stop)


@under_asyncio
async def test_traceback_keeps_the_exception_that_the_block_was_handling():
    async def program():
        async with gossip.open_asyncio_agent(settings("a")):
            try:
                {}["first"]
            except KeyError:
                raise ValueError("second")  # noqa: B904 - the implicit chain is the subject

    with pytest.raises(ValueError, match="second") as caught:
        await program()
    shown = "".join(traceback.format_exception(caught.value))
    assert "KeyError: 'first'" in shown
    assert "ExceptionGroup" not in shown


@pytest.fixture
def plain_loop():
    """Yield a loop that runs without `asyncio.run`, and an agent that is open in it."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    with closing(asyncio.new_event_loop()) as loop:

        def run(coroutine):
            return loop.run_until_complete(asyncio.wait_for(coroutine, TIMEOUT))

        async def hold(started):
            async with gossip.open_asyncio_agent(settings("a")) as agent:
                started.set_result(agent)
                await asyncio.Event().wait()

        started = loop.create_future()
        block = loop.create_task(hold(started))
        yield loop, run(started)
        block.cancel()
        run(asyncio.wait([block]))
    assert signal.signal(signal.SIGINT, before) is signal.default_int_handler


@pytest.mark.parametrize("during_trio_step", [False, True])
def test_first_ctrl_c_interrupts_a_plain_loop_and_the_agent_survives(plain_loop, during_trio_step):
    loop, agent = plain_loop
    schedule = trio.lowlevel.current_trio_token().run_sync_soon if during_trio_step else loop.call_soon
    schedule(signal.raise_signal, signal.SIGINT)
    limit = loop.call_later(TIMEOUT, loop.stop)
    with pytest.raises(KeyboardInterrupt):
        loop.run_forever()
    limit.cancel()
    assert loop.run_until_complete(agent.query("unanswered", timeout=0.01)) == {}


@pytest.mark.usefixtures("plain_loop")
def test_agent_in_a_second_loop_of_the_thread_is_rejected():
    async def program():
        async with gossip.open_asyncio_agent(settings("b")):
            pytest.fail("the agent has started")

    with pytest.raises(gossip.StartError, match="another event loop of this thread already runs an agent"):
        asyncio.run(program())
