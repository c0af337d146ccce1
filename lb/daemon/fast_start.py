"""Starts HAProxy before most of gossip-lb is imported, if nothing has changed since the previous run.

This matters after a reboot, and in a container that runs ``gossip-lb run --start-haproxy``. Without the early
start, HAProxy could not serve requests until Python had finished its imports and the gossip agent had
started. The agent may itself have to wait for a network address.

Each run saves its HAProxy command line in ``.lb.start``, with a digest of everything that could affect that
command. If the digest still matches and haproxy.cfg equals the last known good file, the next run starts
HAProxy at once. The supervisor later adopts the running process.
"""

import logging
import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from msgspec import Struct

from gossip.atomic_file import WRITE_PERMISSION_BITS
from gossip.errors import ConfigError, GossipError
from gossip.safe_read import read_bounded
from lb.config import LbConfig
from lb.config_loader import UNIT_MASTER_SOCKET, load_haproxy_access
from lb.locations import ENVIRONMENT_PREFIX, find_settings_file
from lb.state_files.directory import Directory, SwapError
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


def save_start(start: Start, target: Path) -> None:
    """Save `start` next to `target`.

    Errors are ignored, because their only effect is that the next run cannot start HAProxy early.
    """
    with suppress(SwapError):
        StateFile(Directory(target.parent), START_NAME, Start).save(start)


def start_early(flags: Mapping[str, object], config_file: Path | None) -> None:
    """Start HAProxy as the previous run did, if nothing has changed and HAProxy is not running.

    Errors are ignored here. The normal startup meets the same errors and reports them.
    """
    with suppress(OSError, ValueError, GossipError):
        lb_flags = {name: value for name, value in flags.items() if name in LbConfig.__struct_fields__}
        target = load_haproxy_access(lb_flags, config_file).target
        start = read_start(target.with_name(START_NAME))
        if start is not None and start.settings == digest_settings(flags, config_file):
            logging.disable()
            try:
                _start(start, target)
            finally:
                logging.disable(logging.NOTSET)


def read_start(path: Path) -> Start | None:
    """Return the saved `Start`, or None if another user could have written the file.

    Such a file cannot be trusted, because gossip-lb runs the command in it.
    """
    found = path.lstat()
    is_trusted = found.st_uid == os.geteuid() and not found.st_mode & WRITE_PERMISSION_BITS & ~stat.S_IWUSR
    return StateFile(Directory(path.parent), path.name, Start).load() if is_trusted else None


def _start(start: Start, target: Path) -> None:
    import trio

    from lb.haproxy.api.client import HAProxy, Sockets
    from lb.haproxy.files.config_file import GOOD_NAME
    from lb.haproxy.process.discovery import ProcessRecord
    from lb.haproxy.process.supervisor import Supervisor
    from lb.state_files.lock import DirectoryLock

    if target.read_bytes() != target.with_name(GOOD_NAME).read_bytes():
        return
    master = Path(start.master_socket)
    haproxy = HAProxy(Sockets(master, master, Path(start.state_file)))
    supervisor = Supervisor(
        start.command,
        Path(start.config),
        haproxy.master,
        ProcessRecord(Path(start.record)),
        prepare=haproxy.reset_state_file,
    )

    async def begin() -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(supervisor.run)
            nursery.cancel_scope.cancel()  # HAProxy keeps running

    lock = DirectoryLock(target.parent)
    lock.acquire()  # fails if another gossip-lb already manages HAProxy here
    try:
        trio.run(begin)
    finally:
        lock.release()
