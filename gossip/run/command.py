"""``gossip run -- COMMAND``. Its help is in `gossip.cli.commands.run`."""

import sys

from gossip.run.spawn import INVALID_USAGE, STDERR, Command, print_error
from gossip.system.original_environment import original_environment
from gossip.system.signals import signal, signal_number

PROGRAM = "gossip run"
STOP_SIGNAL_VARIABLE = "GOSSIP_STOP_SIGNAL"
_UNUSABLE_STOP_SIGNALS = (signal.SIGKILL, signal.SIGSTOP, signal.SIGCHLD, signal.SIGIO, signal.SIGPIPE)
"""The parent cannot catch the first two, and gets the others from its own work."""


def command_in(args: list[str]) -> list[str]:
    """Return the application's command line if `args` are ``run [--] COMMAND...``, or else an empty list."""
    if args[:2] == ["run", "--"]:
        return args[2:]
    if len(args) > 1 and args[0] == "run" and not args[1].startswith("-"):
        return args[1:]
    return []


def run_command(arguments: list[str]) -> int:
    """Run the application with an agent until both have exited, and return the exit code."""
    environment = original_environment()
    name = environment.get(STOP_SIGNAL_VARIABLE) or "TERM"
    stop_signal = signal_number(name)
    if stop_signal is None or stop_signal in _UNUSABLE_STOP_SIGNALS:
        advice = "write the image's STOPSIGNAL, such as WINCH"
        print_error(PROGRAM, f"{STOP_SIGNAL_VARIABLE}: '{name[:70]}' cannot be a stop signal: {advice}")
        return INVALID_USAGE
    command = Command(PROGRAM, arguments, environment, may_use_terminal=True)
    pid = command.start_or_exit()

    from gossip.run.agent_process import AgentProcess
    from gossip.run.log_lines import LogWriter
    from gossip.run.parent import Parent
    from gossip.run.supervisor import Supervisor

    agent_environment = {key: value for key, value in environment.items() if key != STOP_SIGNAL_VARIABLE}
    agent = AgentProcess(_own_program(), agent_environment, STDERR)
    return Parent(Supervisor(stop_signal), command, pid, agent, LogWriter("gossip.run", STDERR)).run()


def _own_program() -> list[str]:
    """Return the interpreter and those of its arguments that made it run ``gossip``."""
    first_own_argument = len(sys.orig_argv) - len(sys.argv) + 1
    return [sys.executable, *sys.orig_argv[1:first_own_argument]]
