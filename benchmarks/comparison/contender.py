"""The programs under comparison: how to start each one, and how to parse the member events in its log."""

import os
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

ALIVE, UPDATED, LEFT, FAILED = "alive", "updated", "left", "failed"
STATES = {
    b"joined": ALIVE,
    b"updated": UPDATED,
    b"left": LEFT,
    b"failed": FAILED,
    b"Join": ALIVE,
    b"Update": UPDATED,
    b"Leave": LEFT,
    b"Failed": FAILED,
}
OUR_EVENT = re.compile(rb'msg="member (joined|updated|left|failed)" member=(\S+)')
SERF_EVENT = re.compile(rb"EventMember(Join|Update|Leave|Failed)(?: \(forced\))?: (\S+)")


@dataclass(frozen=True)
class Contender:
    """A program that runs an agent when it is called with ``agent`` and Serf's flags."""

    program: str

    @property
    def is_serf(self) -> bool:
        """Whether the program is Serf. Otherwise it is some version of `gossip`."""
        return Path(self.program).name == "serf"

    def agent(self, node: str, host: str, *options: str) -> list[str]:
        """Return the command line for an agent named `node` that listens for gossip and IPC on `host`."""
        listen = (f"-node={node}", f"-bind={host}:7946", f"-rpc-addr={host}:7373", "-profile=lan")
        return [self.program, "agent", *listen, *options]

    def members(self, host: str) -> list[str]:
        """Return the command line that lists the members known to the agent on `host`."""
        return [self.program, "members", f"-rpc-addr={host}:7373"]

    def parse_event(self, line: bytes) -> tuple[str, str] | None:
        """Return (member name, new state) if the log line `line` reports a member event, else None."""
        found = (SERF_EVENT if self.is_serf else OUR_EVENT).search(line)
        return (found[2].decode(), STATES[found[1]]) if found else None


OURS = Contender(str(Path(sys.executable).with_name("gossip")))
SERF = Contender("serf")


def environment() -> Mapping[str, str]:
    """Return this process's environment without the variable that disables Python's bytecode cache.

    An installed agent does not compile its source at every start, so the benchmark should not either.
    """
    return {key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"}
