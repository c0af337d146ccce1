"""The entry point of ``gossip``.

The agent starts without click. All other commands are in `gossip.cli.commands`.
"""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from gossip._lazy import forward
from gossip.cli.process import INTERRUPTED, run_in_process, run_on_linux

if TYPE_CHECKING:
    from gossip.cli.commands import COMMANDS, cli

__all__ = ["COMMANDS", "cli", "main", "run"]

PROGRAM = "gossip"

__getattr__ = forward(__name__, dict.fromkeys(("COMMANDS", "cli"), "gossip.cli.commands"))


def main() -> int:
    """Run the command line of this process and return its exit code."""
    if sys.argv[1:2] == ["agent"]:
        return run_in_process(lambda: run_on_linux(f"{PROGRAM} agent", _run_agent))
    return run_in_process(_run_command)


def run(args: Sequence[str]) -> int:
    """Run the command line `args` and return its exit code."""
    from gossip.cli.commands import cli
    from gossip.cli.program import run_program

    return run_program(cli, PROGRAM, args)


def _run_command() -> int:
    return run(sys.argv[1:])


def _run_agent() -> int:
    """Start the agent directly if the fast parser understands its flags, and otherwise through click."""
    try:
        from gossip.agent.process_tuning import import_trio, postpone_collections

        postpone_collections()

        from gossip.cli.fast_parser import read_flags

        given = read_flags(sys.argv[2:])
        if given is None:
            return _run_command()

        import_trio()
        from gossip.agent.service import main as run_agent
    except KeyboardInterrupt:
        return INTERRUPTED
    return run_agent(*given)
