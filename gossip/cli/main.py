"""The entry point of ``gossip``. The commands are in `gossip.cli.commands`."""

import sys
from collections.abc import Sequence

from gossip.cli.process import run_in_process

PROGRAM = "gossip"


def main() -> int:
    """Run the command line of this process and return its exit code."""
    return run_in_process(lambda: run(sys.argv[1:]))


def run(args: Sequence[str]) -> int:
    """Run the command line `args` and return its exit code."""
    from gossip.cli.commands import cli
    from gossip.cli.program import run_program

    return run_program(cli, PROGRAM, args)
