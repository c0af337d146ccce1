"""Starts HAProxy before most of this program is imported, if settings and file are those of the last run.

After a reboot, and in a container whose first process is ``gossip-lb run --start-haproxy``, requests would
otherwise wait for Python, and for an agent that may have no address yet. Each run leaves how it starts
HAProxy, with a digest of all that may change this; the supervisor then adopts the HAProxy that it finds.
"""

import logging
import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec
from msgspec import Struct

from gossip.atomic_file import WRITE_PERMISSION_BITS, replace_file
from gossip.errors import ConfigError, GossipError
from gossip.safe_read import read_bounded
from lb.config import LbConfig
from lb.config_loader import ENVIRONMENT_PREFIX, load_surroundings
from lb.state_files import load

START_NAME = ".lb.start"
MAX_START_BYTES = 64 * 1024


class Start(Struct, frozen=True):
    """How HAProxy was started: with which settings (a digest), command, and files of its surroundings."""

    settings: str
    command: tuple[str, ...]
    config: str
    master_socket: str
    state_file: str
    record: str


def digest_settings(flags: Mapping[str, object], config_file: Path | None) -> str:
    """Return the digest of the settings' sources, and of who and where we are; "" if one cannot be read."""
    prefixes = (ENVIRONMENT_PREFIX, "PATH")
    variables = sorted((key, value) for key, value in os.environ.items() if key.startswith(prefixes))
    try:
        text = read_bounded(config_file, "configuration") if config_file else b""
        sources = (sorted(flags.items()), variables, text, Path.cwd(), os.geteuid())
    except (OSError, ConfigError):
        return ""
    return sha256(repr(sources).encode("utf-8", "backslashreplace")).hexdigest()


def remember(start: Start, target: Path) -> None:
    """Leave `start` for the next run, beside the file `target`; without it, that one starts HAProxy later."""
    with suppress(OSError):
        replace_file(target.with_name(START_NAME), msgspec.json.encode(start), prefix=f"{START_NAME}.")


def start_early(flags: Mapping[str, object], config_file: Path | None) -> None:
    """Start HAProxy as the last run did, if nothing has changed and none is running.

    Whatever is in the way is left to the run itself, which reports it.
    """
    with suppress(OSError, ValueError, GossipError):
        lb_flags = {name: value for name, value in flags.items() if name in LbConfig.__struct_fields__}
        target = load_surroundings(lb_flags, config_file).target
        start = read_start(target.with_name(START_NAME))
        if start is not None and start.settings == digest_settings(flags, config_file):
            logging.disable()
            try:
                _start(start, target)
            finally:
                logging.disable(logging.NOTSET)


def read_start(path: Path) -> Start | None:
    """Return what the last run left, unless somebody else may have written it: it has a command."""
    found = path.lstat()
    is_ours = found.st_uid == os.geteuid() and not found.st_mode & WRITE_PERMISSION_BITS & ~stat.S_IWUSR
    return load(path, Start, MAX_START_BYTES) if is_ours else None


def _start(start: Start, target: Path) -> None:
    import trio

    from lb.haproxy.api.client import HAProxy, Sockets
    from lb.haproxy.files.config_file import GOOD_NAME
    from lb.haproxy.files.lock import DirectoryLock
    from lb.haproxy.process.discovery import Record
    from lb.haproxy.process.supervisor import Supervisor

    if target.read_bytes() != target.with_name(GOOD_NAME).read_bytes():
        return
    master = Path(start.master_socket)
    haproxy = HAProxy(Sockets(master, master, Path(start.state_file)))
    supervisor = Supervisor(
        start.command,
        Path(start.config),
        haproxy.master,
        Record(Path(start.record)),
        prepare=haproxy.forget_state,
    )

    async def begin() -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(supervisor.run)
            nursery.cancel_scope.cancel()  # HAProxy goes on

    lock = DirectoryLock(target.parent)
    lock.acquire()  # or else another gossip-lb has it, and a HAProxy
    try:
        trio.run(begin)
    finally:
        lock.release()
