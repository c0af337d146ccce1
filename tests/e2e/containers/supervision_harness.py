"""Finds the agent and the application among the processes of a web or HAProxy container."""

from tests.e2e.containers.engine import Container, EngineError

COMMAND_PATTERNS = {"agent": "--ready-f[d]", "app": "^python3 /srv/app\\|^haproxy -W"}
"""The brackets keep the search from finding itself."""
FIND = """for process in /proc/[0-9]*; do
    if tr '\\0' ' ' <$process/cmdline | grep -q -e "$0"; then echo ${process#/proc/}; fi
done 2>/dev/null | sort -n | head -n 1"""


def is_ready(container: Container) -> bool:
    """Return whether the agent is ready and the application accepts connections."""
    try:
        container.execute("healthcheck")
    except EngineError:
        return False
    return True


def pid(container: Container, service: str) -> str:
    """Return the ID of the oldest process of `service`, which is "agent" or "app", or "" if there is none."""
    return container.execute("sh", "-c", FIND, COMMAND_PATTERNS[service])


def kill(container: Container, service: str) -> None:
    container.execute("sh", "-c", f"kill -9 {pid(container, service)}")
