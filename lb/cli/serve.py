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
from pathlib import Path

import msgspec
import trio

from gossip.agent import service
from gossip.agent.config.settings import AgentConfig
from gossip.agent.log.handlers import LEVELS, logging_to_stderr
from gossip.agent.readiness import check_ready_fd
from gossip.agent.service import EXIT_FAILED, EXIT_LEFT, EXIT_USAGE
from gossip.agent.tasks.signals import surviving_early_reloads
from gossip.errors import ConfigError, GossipError
from gossip.escape import one_line
from lb.config import LbConfig
from lb.config_loader import (
    conflict_warnings,
    explained_agent_config,
    lb_warnings,
    load_haproxy_access,
    load_lb_config,
)
from lb.daemon.base_config import backends_by_service, find_base_config, lost_frontends, shares_file
from lb.daemon.daemon import Daemon
from lb.daemon.fast_start import digest_settings, save_start
from lb.daemon.supervision import make_supervisor, start_of, stop_haproxy
from lb.daemon.takeover_check import carried_lines_validator
from lb.embed import with_agent_listeners
from lb.haproxy.api.client import HAProxy
from lb.haproxy.config.managed_block import has_managed_block
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.fallback_config import FallbackConfig
from lb.haproxy.files.origin import FileOnDisk, read_from_disk
from lb.haproxy.takeover.take_over import take_over
from lb.peer_cache import read_peer_cache, seeds
from lb.state_files.lock import DirectoryLock, LockedError

log = logging.getLogger("lb")

PROGRAM = "gossip-lb"
MAX_LOST = 20
"""Maximum number of removed frontend lines that the warning lists."""


def prepare(config: LbConfig) -> None:
    """Check the existing haproxy.cfg, and take it over if the settings allow that. This function blocks.

    Raises:
        ConfigError: gossip-lb may not change the file, or cannot use its directory.
        SwapError: the backup of the file cannot be written.
    """
    others, do = backends_by_service(config)
    if others:
        log.info("backends that take only services", extra={"backends": ",".join(others), "do": do})
    file = ConfigFile(config.target, config.validator)
    try:
        problem = file.open()
    except LockedError:
        raise
    except ConfigError as error:
        if not config.names_backend or config.template or not config.target.exists():
            raise
        advice = f"--template {config.target} --config-path OTHER leaves it alone, and haproxy reads OTHER"
        raise ConfigError(f"{error}; {advice}") from error
    if problem:
        log.error("haproxy's file stays as it is: it cannot be replaced now", extra={"reason": problem})
    try:
        FallbackConfig(file).restore_original()
        found = read_from_disk(file)
        if (
            found.content is None
            and found.good is not None
            and has_managed_block(found.good)
            and not config.template
        ):
            raise ConfigError(
                f"{config.target} is gone: restore it (haproxy ran {file.good_path}), or remove both"
            )
        if not shares_file(config, found):
            _check_user_lines_are_kept(config, found)
            take_over(
                file,
                str(config.sockets.admin),
                allowed=config.take_over,
                refuse=carried_lines_validator(file, config),
            )
        source = find_base_config(config, found)
        if not source.is_shared:
            _log_lost_frontends(config, lost_frontends(config, found, source.renderer))
        _log_warnings(source.warnings)
    finally:
        file.close()


def _check_user_lines_are_kept(config: LbConfig, found: FileOnDisk) -> None:
    """Check that a generated file would not replace the operator's own lines.

    Raises:
        ConfigError: the file came from a user-managed haproxy.cfg, whose lines would all be lost.
    """
    if has_managed_block(found.content or b"") and not config.template and not config.take_over:
        raise ConfigError(
            f"{config.target} was generated from your own haproxy.cfg: start with that --template again, "
            "with --backend NAME to keep the file's current lines, or with --take-over to replace them"
        )


def _log_lost_frontends(config: LbConfig, lost: tuple[str, ...]) -> None:
    """Warn about frontend lines that will be removed because the template or the settings have changed."""
    if lost:
        do = "to keep the lines, start with the previous --template; 'gossip-lb history' has the old file"
        extra = {"file": config.target, "lost": " | ".join(lost[:MAX_LOST]), "do": do}
        log.warning("clients lose what another template, or other settings, gave them", extra=extra)


async def run(
    agent_config: AgentConfig,
    config: LbConfig,
    reload: "Callable[[Daemon], AgentConfig] | None" = None,
    settings: str = "",
) -> int:
    """Run the load balancer until its agent has left the cluster, and return the exit code.

    HAProxy keeps serving afterwards, unless gossip-lb started it and `stop_haproxy_on_exit` is set.
    `settings` is a digest of all sources of `config`. It is saved with HAProxy's start command, so that the
    next run can tell whether that command is still valid.

    Raises:
        ConfigError: the file's directory, the template, or the existing HAProxy cannot be used.
        StartError: the agent could not start.
        SwapError: there is no file yet, and the starter configuration could not be written.
    """
    await trio.to_thread.run_sync(prepare, config)
    balancer = Daemon(config, with_agent_listeners(agent_config, config.plan()))
    restored = await trio.to_thread.run_sync(balancer.open)
    try:
        await balancer.check()
        if config.start_haproxy and settings:
            await trio.to_thread.run_sync(save_start, start_of(config, settings), config.target)
        balancer.begin(restored)
        extra = seeds(await trio.to_thread.run_sync(read_peer_cache, config.peer_cache_file), restored.claims)
        fresh = None if reload is None else lambda: _with_seeds(reload(balancer), extra)
        code = await _serve(agent_config, extra, balancer, fresh)
        await balancer.end(code)
    finally:
        balancer.close()
    return code


def _with_seeds(config: AgentConfig, extra: Sequence[str]) -> AgentConfig:
    """Return `config` with the `extra` seeds added to `retry_join`.

    If the operator configured no seeds, attempts are unlimited, so unreachable extra seeds never stop the
    agent.
    """
    attempts = config.retry_max_attempts if config.retry_join else 0
    retry_join = tuple(dict.fromkeys((*config.retry_join, *extra)))
    return msgspec.structs.replace(config, retry_join=retry_join, retry_max_attempts=attempts)


async def _serve(
    agent_config: AgentConfig,
    extra_seeds: Sequence[str],
    balancer: Daemon,
    reload: Callable[[], AgentConfig] | None,
) -> int:
    with trio.open_signal_receiver(signal.SIGUSR2) as signals:

        async def handle_signals(agent: service.Agent) -> None:
            await balancer.handle_signals(signals, agent)

        async def mark_cached_seeds(agent: service.Agent) -> None:
            agent.cached_seeds = set(extra_seeds) - {*agent_config.start_join, *agent_config.retry_join}

        config = _with_seeds(agent_config, extra_seeds)
        tasks = (*balancer.tasks, handle_signals, mark_cached_seeds)
        return await service.run(config, observers=[balancer.observe], panels=tasks, reload=reload)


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


def _log_warnings(warnings: Sequence[str]) -> None:
    for warning in warnings:
        log.warning(warning)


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

    def load() -> AgentConfig:
        return explained_agent_config(overrides, config_files, os.environ, lb_config_file).config

    try:
        agent_config = load()
        check_ready_fd(agent_config.ready_fd)
        config = load_lb_config(lb_overrides, lb_config_file, os.environ)
        conflicts = conflict_warnings(lb_overrides, lb_config_file)
    except ConfigError as error:
        return service.refuse(PROGRAM, error)
    with logging_to_stderr(agent_config.log_format, agent_config.log_level) as handler:
        _log_warnings([*lb_warnings(overrides, agent_config), *conflicts])

        def reload(balancer: Daemon) -> AgentConfig:
            fresh = load()
            fresh_lb = load_lb_config(lb_overrides, lb_config_file, os.environ)
            prepared = balancer.prepare_reload(fresh_lb)
            _log_warnings([*conflict_warnings(lb_overrides, lb_config_file), *prepared.source.warnings])
            trio.from_thread.run(balancer.reconfigure, fresh_lb, prepared)
            handler.setLevel(LEVELS[fresh.log_level])
            return fresh

        try:
            settings = digest_settings({**overrides, **lb_overrides}, lb_config_file)
            return trio.run(run, agent_config, config, reload, settings)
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
            handler.say(f"{traceback.format_exc()}this is a bug in gossip-lb: {service.REPORT_BUG}")
        return EXIT_FAILED
