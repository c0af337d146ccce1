"""The entry point of ``gossip``. The commands are in `gossip.cli.commands`."""

import os
import sys

TYPE_CHECKING = False  # importing `typing` would delay the application of `gossip run`
if TYPE_CHECKING:
    from collections.abc import Sequence

PROGRAM = "gossip"


def main() -> int:
    """Run the command line of this process and return its exit code."""
    if sys.argv[1:2] == ["run"] and sys.platform == "linux":
        from gossip.run.command import command_in, run_command

        if command := command_in(sys.argv[1:]):
            return run_command(command)
    if sys.argv[1:2] == ["ready"]:
        from gossip.deploy_host.repeated_ready import repeat_check

        if repeat_check():
            os._exit(0)  # the interpreter's shutdown would take longer than the check
    from gossip.cli.process import run_in_process

    return run_in_process(lambda: run(sys.argv[1:]))


def run(args: "Sequence[str]") -> int:
    """Run the command line `args` and return its exit code."""
    from gossip.cli.commands import cli
    from gossip.cli.program import run_program

    return run_program(cli, PROGRAM, args)
