"""Starts HAProxy before most of gossip-lb is imported, if nothing has changed since the previous run.

This matters after a reboot, and in a container that runs ``gossip-lb run --start-haproxy``. Without the early
start, HAProxy could not serve requests until Python had finished its imports and the gossip agent had
started. The agent may itself have to wait for a network address.

Each run saves its HAProxy command line in ``.lb.start``, with a digest of everything that could affect that
command. If the digest still matches and haproxy.cfg equals the last known good file, the next run starts
HAProxy at once. The supervisor later adopts the running process. If the digest differs, the saved command is
used only after the run has failed, so that invalid settings do not keep the site down.
"""

import logging
import os
import stat
from collections.abc import Callable, Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import trio
from msgspec import Struct

from gossip.errors import ConfigError, GossipError
from gossip.system.atomic_file import WRITE_PERMISSION_BITS
from gossip.system.safe_read import read_bounded
from lb.haproxy.api.client import HAProxy, Sockets
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile
from lb.haproxy.files.fallback_config import FallbackConfig
from lb.haproxy.process.discovery import ProcessRecord
from lb.haproxy.process.supervisor import DEFAULT_STOP_TIMEOUT, Supervisor
from lb.haproxy.process.validate import FILE_PLACEHOLDER, Validator
from lb.settings.loader import UNIT_MASTER_SOCKET, load_haproxy_access
from lb.settings.locations import ENVIRONMENT_PREFIX, find_settings_file, load_location
from lb.settings.lost_file import why_settings_are_lost
from lb.state_files.directory import Directory, SwapError
from lb.state_files.lock import DirectoryLock
from lb.state_files.state_file import StateFile

START_NAME = ".lb.start"


class Start(Struct, frozen=True):
    """How the previous run started HAProxy: the digest of its settings, the command, and the paths used."""

    settings: str
    command: tuple[str, ...]
    config: str
    master_socket: str
    state_file: str
    record: str

    def supervisor(
        self, haproxy: HAProxy, stop_timeout: float, *callbacks: Callable[[], object]
    ) -> Supervisor:
        """Return a supervisor that starts HAProxy in this way. `callbacks` are `prepare` and `on_exit`."""
        record = ProcessRecord(Path(self.record))
        return Supervisor(self.command, Path(self.config), haproxy.master, record, stop_timeout, *callbacks)


def digest_settings(flags: Mapping[str, object], config_file: Path | None) -> str:
    """Return a digest of the settings, user and working directory, or "" if one of them is unreadable."""
    prefixes = (ENVIRONMENT_PREFIX, UNIT_MASTER_SOCKET, "PATH")
    variables = sorted((key, value) for key, value in os.environ.items() if key.startswith(prefixes))
    config_file = find_settings_file(config_file)
    try:
        text = read_bounded(config_file, "configuration") if config_file else b""
        sources = (sorted(flags.items()), variables, text, Path.cwd(), os.geteuid())
    except (OSError, ConfigError):
        return ""
    return sha256(repr(sources).encode("utf-8", "backslashreplace")).hexdigest()


def save_start(start: Start | None, target: Path) -> None:
    """Save `start` next to `target`. None means that gossip-lb does not start HAProxy.

    Errors are ignored, because their only effect is that the next run cannot start HAProxy early.
    """
    with suppress(SwapError, OSError):
        if start is None:
            target.with_name(START_NAME).unlink()
        else:
            StateFile(Directory(target.parent), START_NAME, Start).save(start)


def start_early(flags: Mapping[str, object], config_file: Path | None) -> None:
    """Start HAProxy as the previous run did, if nothing has changed and HAProxy is not running.

    Errors are ignored here. The normal startup meets the same errors and reports them.
    """
    with suppress(OSError, ValueError, GossipError):
        target = load_location({"config_path": flags.get("config_path")}, config_file, os.environ).target
        start = read_start(target.with_name(START_NAME))
        if start is None or start.settings != digest_settings(flags, config_file):
            return
        if target.read_bytes() == target.with_name(GOOD_NAME).read_bytes():
            _start(start, target)


def start_after_failure(lb_flags: Mapping[str, object], config_file: Path | None) -> bool:
    """Start HAProxy as the previous run did, with a file that works. Return whether it was started now."""
    with suppress(ConfigError):
        config = load_haproxy_access(lb_flags, config_file)
        may_have_lost_setting = why_settings_are_lost(find_settings_file(config_file), config.target)
        if not config.start_haproxy and not may_have_lost_setting:
            return False
    with suppress(OSError, ValueError, GossipError):
        target = load_location({"config_path": lb_flags.get("config_path")}, config_file, os.environ).target
        start = read_start(target.with_name(START_NAME))
        has_served = target.with_name(GOOD_NAME).exists()
        return start is not None and has_served and _start(start, target, may_need_fallback=True)
    return False


def read_start(path: Path) -> Start | None:
    """Return the saved `Start`, or None if another user could have written the file.

    Such a file cannot be trusted, because gossip-lb runs the command in it.
    """
    found = path.lstat()
    is_trusted = found.st_uid == os.geteuid() and not found.st_mode & WRITE_PERMISSION_BITS & ~stat.S_IWUSR
    return StateFile(Directory(path.parent), path.name, Start).load() if is_trusted else None


def _start(start: Start, target: Path, *, may_need_fallback: bool = False) -> bool:
    master = Path(start.master_socket)
    haproxy = HAProxy(Sockets(master, master, Path(start.state_file)))
    file = ConfigFile(target, Validator((start.command[0], "-c", "-f", FILE_PLACEHOLDER)))
    fallback = FallbackConfig(file)

    def prepare() -> None:
        haproxy.reset_state_file()
        with suppress(SwapError):
            if file.read() is None:  # the last known good file has the operator's lines too
                file.write_sibling(target.name, file.read_good() or b"")
            fallback.install_fallback()

    supervisor = start.supervisor(haproxy, DEFAULT_STOP_TIMEOUT, prepare)

    async def begin() -> bool:
        async with trio.open_nursery() as nursery:
            await nursery.start(supervisor.run)
            is_started = bool(supervisor.starts)
            if is_started and may_need_fallback:
                is_started = await haproxy.wait_ready()
                fallback.restore_original()
            nursery.cancel_scope.cancel()  # HAProxy keeps running
        return is_started

    lock = DirectoryLock(target.parent)
    lock.acquire()  # fails if another gossip-lb already manages HAProxy here
    logging.disable()
    try:
        return trio.run(begin)
    finally:
        logging.disable(logging.NOTSET)
        lock.release()
