"""``healthcheck [--watch]`` of the images: succeeds if the agent is ready and the port is open.

Docker needs far more CPU time to start a health check than the check itself needs. A long interval would
delay the first result, and HEALTHCHECK's --start-interval does not build before Docker 25. So with --watch,
a check that directly follows a successful check keeps probing, and exits early only if a probe fails.
Every other check may change the container's status to healthy, and therefore exits after one probe.
"""

import _socket
import os
import sys
import time

from gossip.run.health_marker import is_marked

INTERVAL = 2.0
"""Seconds between two probes, and HEALTHCHECK's --interval."""
PROBE_TIMEOUT = 2.0
WATCH_TIME = 300.0
"""Seconds for which one check watches. HEALTHCHECK's --timeout must exceed this plus the two values above."""
MAX_GAP = INTERVAL + 0.5
"""A later check may be the first after ``docker unpause``, which leaves the container unhealthy."""
PASSED_FILE = "/dev/shm/gossip-healthcheck"  # noqa: S108 - created exclusively, and only its time is read
"""Exists between a successful check and the next check. /dev/shm is writable in a read-only container."""


def main() -> int:
    """Return 0 if the container is healthy, and 1 if it is not."""
    port = application_port(dict(os.environ))
    may_watch = sys.argv[1:2] == ["--watch"]
    watch_until = time.monotonic() + WATCH_TIME if may_watch and _consume_recent_success() else 0.0
    while is_marked() and _accepts_connections(port):
        if time.monotonic() >= watch_until:
            if may_watch:
                _record_success()
            return 0
        time.sleep(INTERVAL)
    return 1


def application_port(environment: dict[str, str]) -> str:
    """Return the variable PORT, or else the tag ``port`` in GOSSIP_TAGS, or else ""."""
    tags = environment.get("GOSSIP_TAGS", "").split(",")
    tagged = [tag.removeprefix("port=").strip() for tag in tags if tag.startswith("port=")]
    return environment.get("PORT") or next(filter(str.isdigit, tagged), "")


def _accepts_connections(port: str) -> bool:
    if not port:
        return True
    probe = _socket.socket()
    probe.settimeout(PROBE_TIMEOUT)
    try:
        probe.connect((b"127.0.0.1", int(port)))  # a str would load the IDNA codec
    except (OSError, ValueError, OverflowError):
        return False
    finally:
        probe.close()
    return True


def _consume_recent_success() -> bool:
    try:
        passed_at = os.lstat(PASSED_FILE).st_mtime
        os.unlink(PASSED_FILE)  # noqa: PTH108 - pathlib is slow to import
    except OSError:
        return False
    return 0 <= time.time() - passed_at <= MAX_GAP


def _record_success() -> None:
    try:
        os.close(os.open(PASSED_FILE, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
    except OSError:  # the next check does not watch
        return
