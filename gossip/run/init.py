"""``/opt/gossip/bin/init COMMAND``: the entrypoint that restarts its application.

It is the parent of ``gossip run`` with the rules of `gossip.run.init_supervisor`. The agent's log and the
parent's log go to standard output.
"""

import os
import sys

from gossip.run.spawn import INVALID_USAGE, STDOUT, Command
from gossip.system.original_environment import LAUNCHER_VARIABLE, original_environment

PROGRAM = "init"
DEFAULT_LAUNCHER = "/opt/gossip/bin/gossip"
KILL_TIMEOUT_FILE = "../s6/app/timeout-kill"
"""The file with the milliseconds between SIGTERM and SIGKILL, relative to the launcher's directory."""
DEFAULT_KILL_TIMEOUT = 1.4
MAX_DIGITS = 10


def main() -> int:
    """Run the application in `sys.argv` with an agent, and return the container's exit code."""
    from gossip.run.actions import log
    from gossip.run.log_lines import LogWriter

    writer = LogWriter(PROGRAM, STDOUT)
    if len(sys.argv) < 2:
        writer.write(log.error("no application to run: give the image a CMD"))
        return INVALID_USAGE
    programs = os.environ.get(LAUNCHER_VARIABLE, DEFAULT_LAUNCHER).rpartition("/")[0]
    environment = original_environment()
    search_path = environment.get("PATH", os.defpath)
    if search_path.partition(":")[0] != programs:
        environment["PATH"] = f"{programs}:{search_path}"
    command = Command(PROGRAM, sys.argv[1:], environment, may_use_terminal=False)
    pid = command.start_or_exit()

    from gossip.run.agent_process import AgentProcess
    from gossip.run.init_supervisor import InitSupervisor
    from gossip.run.parent import Parent

    supervisor = InitSupervisor(read_kill_timeout(f"{programs}/{KILL_TIMEOUT_FILE}"))
    agent = AgentProcess([sys.executable, "-m", "gossip"], environment, STDOUT)
    return Parent(supervisor, command, pid, agent, writer).run()


def read_kill_timeout(path: str) -> float | None:
    """Return the seconds in the file at `path`. As in s6, 0 means that the application is never killed."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123 - pathlib is slow to import
            milliseconds = int(file.read(MAX_DIGITS))
    except (OSError, ValueError):
        return DEFAULT_KILL_TIMEOUT
    return milliseconds / 1000 if milliseconds > 0 else None
