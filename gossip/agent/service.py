"""One agent from start to end: listeners, then the RPC, then joining; signals; the graceful leave.

The order is Serf's (docs/protocol 8.3). A failure before the first nursery opens is one line: a `StartError`
and exit code 1, or a `ConfigError` and exit code 2. A bug in the core itself ends the process with its
traceback.
"""

import logging
import os
import sys
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import trio

from gossip.agent.agent import EXIT_FAILED, EXIT_LEFT, EXIT_USAGE, Agent, BackgroundTask
from gossip.agent.config.cross_checks import config_warnings
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import load_config
from gossip.agent.diagnosis.announced_addresses import AnnouncedAddresses
from gossip.agent.ipc.server import IpcServer
from gossip.agent.log.exceptions import sole
from gossip.agent.log.handlers import LEVELS, LogRing, logging_to_stderr
from gossip.agent.node.driver import Observer
from gossip.agent.node.host_loop import OwnLoop
from gossip.agent.process_tuning import own_process
from gossip.agent.readiness import check_ready_fd
from gossip.agent.startup import Opened, open_agent_parts
from gossip.agent.supervise import keep_running
from gossip.agent.tasks.address_watch import watch_address
from gossip.agent.tasks.name_conflict import NameConflictVote
from gossip.agent.tasks.signals import obey_signals, surviving_early_reloads
from gossip.agent.tasks.startup_join import join_at_start, report_rejoin, report_start
from gossip.errors import ConfigError, StartError
from gossip.escape import one_line
from gossip.journald import format_fatal_error

__all__ = ["EXIT_FAILED", "EXIT_LEFT", "EXIT_USAGE", "Agent", "Panel", "main", "open_agent", "run"]

PROGRAM = "gossip agent"
Panel = BackgroundTask  # its name in released versions

log = logging.getLogger("gossip.agent")


@surviving_early_reloads()
def main(overrides: Mapping[str, object], config_files: Sequence[Path] = ()) -> int:
    """Run an agent until it leaves; return the exit code.

    0 left, 1 failed, 2 wrong configuration, 3 no interface has the agent's address any more.
    `overrides` are the flags, keyed by the fields of `AgentConfig`; None means "not given".
    """

    def load() -> AgentConfig:
        return load_config(overrides, config_files, os.environ)

    try:
        config = load()
        check_ready_fd(config.ready_fd)
    except ConfigError as error:
        return refuse(PROGRAM, error)
    with logging_to_stderr(config.log_format, config.log_level) as handler:
        for warning in config_warnings(overrides, config):
            log.warning(warning)

        def reload() -> AgentConfig:
            fresh = load()
            handler.setLevel(LEVELS[fresh.log_level])
            return fresh

        # Messages here go through the handler: stderr itself may be stuck.
        try:
            return OwnLoop().run(partial(run, config, reload=reload))
        except ConfigError as error:
            handler.say(f"{PROGRAM}: {one_line(str(error))}")
            return EXIT_USAGE
        except StartError as error:
            handler.say(f"{PROGRAM}: {one_line(str(error))}")
        except KeyboardInterrupt:  # before the signal handlers were installed
            pass
        except Exception:
            handler.say(
                f"{traceback.format_exc()}this is a bug in gossip: please report it with the traceback"
            )
        return EXIT_FAILED


async def run(
    config: AgentConfig,
    *,
    observers: Sequence[Observer] = (),
    panels: Sequence[BackgroundTask] = (),
    reload: Callable[[], AgentConfig] | None = None,
    handle_signals: bool = True,
    task_status: trio.TaskStatus[Agent] = trio.TASK_STATUS_IGNORED,
) -> int:
    """Run an agent in a process of its own until it has left or must stop, and return its exit code.

    `observers` see every batch of the node's effects, without packets. Each of `panels` gets the agent's
    handle and runs beside it, at most as long; it is restarted when it fails. `reload` is called on SIGHUP.
    `task_status` gets the handle as soon as the agent serves; `ready` is set once it has joined. Its
    `before_finish_leave` may be set, and its `routes` may be added to.

    The log's level, memory allocation and the supervisor's notifications are the agent's; `open_agent` is for
    programs that keep them.

    Raises:
        ConfigError, StartError: it could not start, or a panel could not.
    """
    own_process()
    with LogRing(config.log_level) as ring:
        opened = await open_agent_parts(config, os.environ)
        opened.driver.observers.extend(observers)
        agent = Agent(config, opened.driver, ring, opened.flight_recorder, os.environ)
        signals = partial(obey_signals, agent, reload) if handle_signals else None
        return await _serve(agent, opened, panels, signals, task_status)


@asynccontextmanager
async def open_agent(config: AgentConfig) -> AsyncIterator[Agent]:
    """Run an agent beside the caller's code, in any Trio program; at the end of the block it leaves.

    The block begins when the agent has joined. If an exception ends it, the agent stops without leaving.
    Nothing of the program is changed: no signal handlers, no level of its log, no notifications.

    Raises:
        ConfigError, StartError: the agent could not start, could not join, or had to stop before the block
            ended.
    """
    with LogRing(config.log_level, logging.getLogger("gossip")) as ring:
        opened = await open_agent_parts(config)
        agent = Agent(config, opened.driver, ring, opened.flight_recorder)
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(_serve_guest, agent, opened)
                await agent.ready.wait()
                yield agent
                agent.request_leave()
        except BaseExceptionGroup as group:
            if (error := sole(group)) is group:
                raise
            raise error from error.__cause__


async def _serve_guest(agent: Agent, opened: Opened, task_status: trio.TaskStatus[Agent]) -> None:
    """Run the agent of another program; the program must know when it stops by itself."""
    if await _serve(agent, opened, (), None, task_status) != EXIT_LEFT:
        raise StartError(f"agent {agent.name} stopped: its last error in the log tells why")


async def _serve(
    agent: Agent,
    opened: Opened,
    panels: Sequence[BackgroundTask],
    signals: Callable[..., Awaitable[None]] | None,
    task_status: trio.TaskStatus[Agent],
) -> int:
    """Run all tasks of an agent until it stops; return its exit code."""
    agent.driver.observers += agent.readers
    agent.driver.observers.append(AnnouncedAddresses(agent.driver.symptoms).observe)
    try:
        async with trio.open_nursery() as nursery:
            if signals is not None:
                await nursery.start(signals, nursery, agent.bugs)
            if not agent.config.disable_name_resolution:
                agent.driver.observers.append(NameConflictVote(agent, nursery).observe)
            if agent.config.docker:
                await _follow_containers(agent, nursery, is_alone=not panels)
            await _start_servers(agent, opened, nursery)
            report_start(agent)
            nursery.start_soon(agent.leave_when_asked)
            for task in (*_own_tasks(agent, opened), *panels):
                nursery.start_soon(agent.run_task, task)
            task_status.started(agent)
            nursery.start_soon(join_at_start, agent)
            await agent.wait_stopped()
            nursery.cancel_scope.cancel()
    except Exception as error:
        if isinstance(sole(error), ConfigError | StartError):
            raise sole(error) from None
        if opened.flight_recorder is not None:
            opened.flight_recorder.write_last()
        raise
    finally:
        if opened.snapshot is not None:
            opened.snapshot.close()
    return agent.exit_code


def _own_tasks(agent: Agent, opened: Opened) -> Sequence[BackgroundTask]:
    """Return the tasks of every agent, and those that its settings ask for."""
    tasks: list[BackgroundTask] = [Agent.run_event_scripts, watch_address]
    if (snapshot := opened.snapshot) is not None:
        tasks += (lambda agent: snapshot.run(agent.driver.node), report_rejoin)
    if agent.config.discover:
        from gossip.agent.tasks.mdns import discover  # most agents are given addresses

        tasks.append(discover)
    return tasks


async def _follow_containers(agent: Agent, nursery: trio.Nursery, *, is_alone: bool) -> None:
    """Announce the containers of this host, unless another program shares the process, such as a balancer.

    Who reads the engine's socket controls the host.
    """
    if not is_alone:
        log.warning("containers not announced: a load balancer does not read the engine's socket")
        return
    from gossip.agent.docker.announcer import announce_containers  # most agents have no engine

    await announce_containers(agent, nursery)


async def _start_servers(agent: Agent, opened: Opened, nursery: trio.Nursery) -> None:
    """Start gossip, then accept commands."""
    await nursery.start(opened.driver.run)
    if (recorder := opened.flight_recorder) is not None:
        nursery.start_soon(keep_running, type(recorder).run, recorder, agent.bugs)
    if opened.rpc is not None:
        agent.rpc_address = opened.rpc.address
        nursery.start_soon(IpcServer(agent, opened.rpc).run)
    if opened.control is not None:
        from gossip.agent.http.server import HttpServer  # most agents have none

        nursery.start_soon(HttpServer(opened.control, agent.routes).run)
    if opened.http is not None:
        from gossip.agent.http.app import HttpApp

        agent.site = site = HttpApp(agent, opened.http)
        nursery.start_soon(site.run)


def refuse(program: str, error: ConfigError) -> int:
    """Say why `program` cannot start with its configuration, before there is a log; return the exit code."""
    line = format_fatal_error(f"{program}: {one_line(str(error))}")
    sys.stderr.write(f"{line}\n")
    return EXIT_USAGE
