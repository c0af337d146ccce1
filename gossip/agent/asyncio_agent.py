"""Runs an agent inside an asyncio program.

The agent is the same Trio code as everywhere else. Trio runs as a guest of the asyncio loop, in the loop's
thread (see `trio.lowlevel.start_guest_run`). Plain methods of the agent can therefore be called directly.
Only a call that waits has to cross over: `_GuestRun.call` runs it in a Trio task, and passes its result, its
exception or the caller's cancellation between the two libraries.
"""

import asyncio
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractContextManager, asynccontextmanager, suppress
from functools import partial
from typing import TypeVar

import trio
from outcome import Outcome

from gossip.agent.agent import Agent
from gossip.agent.config.settings import AgentConfig
from gossip.agent.events import Events
from gossip.agent.service import open_agent, ungrouped_errors
from gossip.errors import StartError
from gossip.public_values import QUERY_TIMEOUT
from gossip.serf.members import SerfMember

T = TypeVar("T")


class _InterruptGuard:
    """Keeps Ctrl-C working as it does without Trio, in a program that has Python's default SIGINT handler.

    Trio would replace that handler with its own, which interrupts the guest run instead of the program. The
    default handler cannot stay either, because it may raise in the middle of a step of Trio's scheduler.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._is_in_step = False
        is_main_thread = threading.current_thread() is threading.main_thread()
        if is_main_thread and signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, self._interrupt)

    def run_step(self, step: Callable[[], object]) -> None:
        """Run one step of Trio's scheduler. An interrupt waits until the step is over."""
        self._is_in_step = True
        try:
            step()
        finally:
            self._is_in_step = False

    def close(self) -> None:
        """Restore the default handler, unless the program has installed its own."""
        if signal.getsignal(signal.SIGINT) == self._interrupt:
            signal.signal(signal.SIGINT, signal.default_int_handler)

    def _interrupt(self, number: int, _frame: object) -> None:
        if self._is_in_step:
            self._loop.call_soon_threadsafe(signal.default_int_handler, number, None)
        else:
            signal.default_int_handler(number, None)


class _GuestRun:
    """A Trio run on the current asyncio loop. A thread can have only one, so the loop's agents share it."""

    def __init__(self) -> None:
        if _thread_runs_trio():
            raise StartError(
                "another event loop of this thread already runs an agent or Trio: "
                "open the agent in that loop, or in another thread"
            )
        self._loop = asyncio.get_running_loop()
        self._interrupts = _InterruptGuard(self._loop)
        run_step = self._interrupts.run_step
        self.users = 0
        self.unused = trio.Event()
        self.finished: asyncio.Future[Outcome[object]] = self._loop.create_future()
        trio.lowlevel.start_guest_run(
            self.unused.wait,
            run_sync_soon_threadsafe=lambda step: self._loop.call_soon_threadsafe(run_step, step),
            run_sync_soon_not_threadsafe=lambda step: self._loop.call_soon(run_step, step),
            done_callback=self._finish,
            host_uses_signal_set_wakeup_fd=True,
        )

    def _finish(self, outcome: "Outcome[object]") -> None:
        del _runs[self._loop]
        self._interrupts.close()
        self.finished.set_result(outcome)

    async def call(self, function: Callable[[], Awaitable[T]]) -> T:
        """Run `function` in a Trio task. If the caller is cancelled, cancel the task and wait for it."""
        result: asyncio.Future[T] = self._loop.create_future()
        scope = trio.CancelScope()

        async def task() -> None:
            try:
                with scope:
                    result.set_result(await function())
            except Exception as error:
                result.set_exception(error)
            finally:
                result.cancel()  # has no effect if there is a result

        trio.lowlevel.spawn_system_task(task)
        try:
            return await asyncio.shield(result)
        except asyncio.CancelledError:
            if not result.done():
                scope.cancel()
                await _wait_despite_cancellation(result)
            raise


_runs: dict[asyncio.AbstractEventLoop, _GuestRun] = {}


def _thread_runs_trio() -> bool:
    try:
        trio.lowlevel.current_trio_token()
    except RuntimeError:
        return False
    return True


@asynccontextmanager
async def _guest_run() -> AsyncIterator[_GuestRun]:
    """Yield the loop's Trio run. The first user starts the run, and the last user ends it."""
    loop = asyncio.get_running_loop()
    while (run := _runs.get(loop)) is not None and run.unused.is_set():
        await asyncio.wait([run.finished])
    if run is None:
        run = _runs[loop] = _GuestRun()
    run.users += 1
    try:
        yield run
    finally:
        run.users -= 1
        if not run.users:
            run.unused.set()
            await _wait_despite_cancellation(run.finished)
            run.finished.result().unwrap()


async def _wait_despite_cancellation(future: "asyncio.Future[T]") -> None:
    """Wait for `future`, and only then pass on a cancellation. Trio must finish before the loop closes."""
    try:
        await asyncio.wait([future])
    except asyncio.CancelledError:
        while not future.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([future])
        raise


class AsyncioAgent:
    """A running agent in an asyncio program. It has the documented methods of `Agent`."""

    def __init__(self, agent: Agent, run: _GuestRun) -> None:
        self._agent = agent
        self._run = run

    @property
    def name(self) -> str:
        """This agent's name in the cluster."""
        return self._agent.name

    def members(self) -> list[SerfMember]:
        """Return all known members; see `Agent.members`."""
        return self._agent.members()

    def events(self) -> AbstractContextManager[Events]:
        """Subscribe to cluster events; see `Agent.events`."""
        return self._agent.subscribe(asyncio.Event, partial(asyncio.sleep, 0))

    def set_tags(self, tags: Mapping[str, str | int]) -> None:
        """Replace this agent's tags; see `Agent.set_tags`."""
        self._agent.set_tags(tags)

    def send_event(self, name: str, payload: bytes = b"", *, coalesce: bool = True) -> None:
        """Send a user event to all members; see `Agent.send_event`."""
        self._agent.send_event(name, payload, coalesce=coalesce)

    def check_member(self, name: str) -> bool:
        """Probe a member now; see `Agent.check_member`."""
        return self._agent.check_member(name)

    async def wait_joined(self) -> None:
        """Wait until another member is alive; see `Agent.wait_joined`."""
        await self._call(self._agent.wait_joined)

    async def join(self, seeds: str | Iterable[str]) -> int:
        """Join a cluster through `seeds`; see `Agent.join`."""
        return await self._call(partial(self._agent.join, seeds))

    async def query(
        self,
        name: str,
        payload: bytes = b"",
        *,
        nodes: Iterable[str] = (),
        tags: Mapping[str, str] = {},
        timeout: float = QUERY_TIMEOUT,  # noqa: ASYNC109 - it is sent to the members
    ) -> dict[str, bytes]:
        """Send a query and return the responses; see `Agent.query`."""
        return await self._call(
            partial(self._agent.query, name, payload, nodes=nodes, tags=tags, timeout=timeout)
        )

    async def leave(self) -> None:
        """Leave the cluster before the block ends; see `Agent.leave`."""
        if not self._agent.has_stopped:
            await self._call(self._agent.leave)

    def stop(self) -> None:
        """Shut down without leaving the cluster; see `Agent.stop`."""
        self._agent.stop()

    async def _call(self, function: Callable[[], Awaitable[T]]) -> T:
        self._agent.check_running()  # the Trio run may have ended with the agent
        return await self._run.call(function)


@asynccontextmanager
async def open_asyncio_agent(config: AgentConfig) -> AsyncIterator[AsyncioAgent]:
    """Run an agent inside an asyncio program for the duration of an ``async with`` block.

    This behaves like `open_agent`. If the agent has to stop, the block is cancelled and `StartError` is
    raised. If the block is cancelled or raises an exception, the agent stops without leaving.

    Raises:
        ConfigError, StartError: as for `open_agent`.
        StartError: another event loop of this thread runs an agent or Trio.
    """
    started: asyncio.Future[Agent] = asyncio.get_running_loop().create_future()
    block_ended = trio.Event()

    async def serve() -> None:
        async with open_agent(config) as agent:
            started.set_result(agent)
            await block_ended.wait()

    async with _guest_run() as run:
        with ungrouped_errors():
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(run.call(serve))
                yield AsyncioAgent(await asyncio.shield(started), run)
                block_ended.set()
