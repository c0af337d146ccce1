"""Makes the agent leave on SIGTERM or SIGINT, reload on SIGHUP, and dump its recording on SIGUSR1.

Serf leaves only on SIGINT. This agent also leaves on SIGTERM, because service managers and container engines
send it for a planned stop. `leave_on_terminate` and `skip_leave_on_interrupt` change this for each signal.
"""

import logging
import signal
from typing import TYPE_CHECKING

import trio

from gossip.agent.config.settings import AgentConfig

if TYPE_CHECKING:
    from gossip.agent.agent import Agent

SIGNAL_REPEAT = 1.0
"""A second SIGTERM or SIGINT within this many seconds is ignored, because supervisors may send it twice."""

log = logging.getLogger("gossip.agent")


async def receive_signals(
    agent: "Agent", task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Handle SIGTERM and SIGINT (leave or stop), SIGHUP (reload) and SIGUSR1 (dump the recording).

    Another SIGTERM or SIGINT during the leave stops the agent immediately. An agent that cannot reload
    ignores SIGHUP.
    """
    handled = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1)
    with trio.open_signal_receiver(*handled) as signals:
        task_status.started()
        interrupted_at: float | None = None
        async for number in signals:
            if number == signal.SIGHUP:
                if agent.reloader is not None:
                    agent.reloader.request()
            elif number == signal.SIGUSR1:
                _dump(agent)
            elif not _leaves_on(number, agent.config):
                log.warning("stopping without leaving", extra={"signal": signal.Signals(number).name})
                agent.abort()
            elif interrupted_at is None:
                interrupted_at = trio.current_time()
                agent.request_leave()
            elif trio.current_time() - interrupted_at >= SIGNAL_REPEAT:
                log.error("second signal: exiting without leaving")
                agent.abort()


def _leaves_on(number: int, config: AgentConfig) -> bool:
    if number == signal.SIGTERM:
        return config.leave_on_terminate
    return not config.skip_leave_on_interrupt


def _dump(agent: "Agent") -> None:
    """Request a flight recording, or warn if the agent does not record."""
    if agent.flight_recorder is not None:
        agent.flight_recorder.request_dump()
    else:
        log.warning("cannot dump a recording: the agent does not record (see --record)")
