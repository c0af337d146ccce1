"""Finds the agent and the application among the processes of a web or HAProxy container."""

from tests.e2e.containers.engine import Container, EngineError

COMMAND_PATTERNS = {"agent": "--ready-f[d]", "app": "^python3 /srv/app\\|^haproxy -W"}
"""The brackets keep the search from finding itself."""
FIND = """for process in /proc/[0-9]*; do
    if tr '\\0' ' ' <$process/cmdline | grep -q -e "$0"; then echo ${process#/proc/}; fi
done 2>/dev/null | sort -n | head -n 1"""
REQUESTS_AT_SERVERS = """python3 -c 'import socket
master = socket.socket(socket.AF_UNIX)
master.connect("/run/haproxy/master.sock")
master.sendall(b"@1 show stat -1 4 -1\\n")
master.shutdown(socket.SHUT_WR)
print(sum(int(row.split(",")[4]) for row in master.makefile() if "," in row and row[0] != "#"))'"""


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


def requests_at_servers(balancer: Container) -> int:
    """Return how many requests HAProxy has in flight at its servers."""
    return int(balancer.execute("sh", "-c", REQUESTS_AT_SERVERS))
