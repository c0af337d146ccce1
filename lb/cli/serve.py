"""Runs `gossip-lb run` and `gossip-lb stop-haproxy`.

`gossip-lb run` runs the gossip agent and the load balancer's tasks in one nursery. It starts in this order:

1. Lock the directory of haproxy.cfg, and write a starter configuration if the file does not exist.
2. Start HAProxy, or find the HAProxy that is already running.
3. Add servers as their members appear.

At shutdown, the agent leaves the cluster first, while HAProxy still serves. HAProxy is stopped only if the
settings ask for that.
"""

import logging
import os
import signal
import traceback
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import trio

from gossip.agent.agent import EXIT_FAILED, EXIT_LEFT, EXIT_USAGE, Agent
from gossip.agent.service import REPORT_BUG, refuse, surviving_early_reloads
from gossip.errors import ConfigError, GossipError
from gossip.serving.log.handlers import logging_to_stderr
from gossip.serving.readiness import check_ready_fd
from gossip.serving.thread_limit import ThreadJobs
from gossip.text.escape import one_line
from lb.daemon.daemon import open_daemon
from lb.daemon.fast_start import digest_settings
from lb.daemon.reloads import SettingsSource
from lb.daemon.supervision import make_supervisor, require_own_sockets, stop_haproxy
from lb.haproxy.api.client import HAProxy
from lb.settings.loader import Settings, load_haproxy_access, load_settings
from lb.site.stored_settings import StoredSettings
from lb.state_files.lock import DirectoryLock

log = logging.getLogger("lb")

PROGRAM = "gossip-lb"


async def run(settings: Settings, source: SettingsSource) -> int:
    """Run the load balancer until its agent has left the cluster, and return the exit code."""
    async with open_daemon(settings, source) as daemon:
        with trio.open_signal_receiver(signal.SIGUSR2) as signals:

            async def handle_signals(agent: Agent) -> None:
                await daemon.handle_signals(signals, agent)

            code = await daemon.run([handle_signals])
        await daemon.end(code)
    return code


def stop(
    lb_overrides: Mapping[str, object], lb_config_file: Path | None, echo: Callable[[str], object]
) -> int:
    """Stop the HAProxy that a previous run started, and return the exit code: 1 if there is no such process.

    Raises:
        ConfigError: the settings are invalid, or gossip-lb is still running.
    """
    config = load_haproxy_access(lb_overrides, lb_config_file, os.environ)
    lock = DirectoryLock(config.target.parent)
    lock.acquire()
    try:
        haproxy = HAProxy(config.sockets, runtime_timeout=config.runtime_timeout)
        stopped = trio.run(stop_haproxy, make_supervisor(config, haproxy), config)
    finally:
        lock.release()
    if stopped is None:
        echo(f"no haproxy that gossip-lb started runs with {config.target}")
        return EXIT_FAILED
    echo(f"stopped haproxy process {stopped}")
    return EXIT_LEFT


@surviving_early_reloads()
def main(
    overrides: Mapping[str, object],
    lb_overrides: Mapping[str, object],
    config_files: Sequence[Path] = (),
    lb_config_file: Path | None = None,
) -> int:
    """Load the settings and run the load balancer.

    Return the exit code: 0 after a graceful leave, 1 after a failure, and 2 for invalid settings.
    """
    load = partial(load_settings, overrides, lb_overrides, config_files, lb_config_file)
    try:
        settings = load(os.environ)
        check_ready_fd(settings.agent.ready_fd)
        if settings.lb.start_haproxy:
            require_own_sockets(settings.lb)
    except ConfigError as error:
        return refuse(PROGRAM, error)
    with logging_to_stderr(settings.agent.log_format, settings.agent.log_level) as handler:
        for warning in settings.warnings:
            log.warning(warning)
        try:
            digest = digest_settings({**overrides, **lb_overrides}, lb_config_file)
            stored = StoredSettings(overrides, lb_overrides, config_files, lb_config_file)
            with ThreadJobs(queues=False):
                return trio.run(run, settings, SettingsSource(load, digest, handler, stored.read))
        # Write these messages through the log handler, because stderr itself could block.
        except ConfigError as error:
            handler.say(f"{PROGRAM}: {one_line(str(error))}")
            return EXIT_USAGE
        except GossipError as error:
            handler.say(f"{PROGRAM}: {one_line(str(error))}")
        except KeyboardInterrupt:  # before the signal handlers were installed
            pass
        except OSError as error:
            handler.say(f"{PROGRAM}: cannot run: {one_line(str(error))}")
        except Exception:
            handler.say(f"{traceback.format_exc()}this is a bug in gossip-lb: {REPORT_BUG}")
        return EXIT_FAILED
