"""The help and the usage errors of ``gossip run``. `gossip.cli.main` starts a valid command without click."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.system.linux import require_linux


@documented(
    "# In a Dockerfile, followed by the image's own entrypoint, if it has one",
    'ENTRYPOINT ["/opt/gossip/bin/gossip", "run", "--"]',
    "# On a host",
    "GOSSIP_SERVICES=shop=8001 GOSSIP_RETRY_JOIN=10.0.0.1 gossip run -- ./shop",
    exit_codes={
        0: "COMMAND succeeded. Its other exit codes are passed on too, and signal N becomes 128+N.",
        1: "COMMAND exited with code 1.",
        126: "COMMAND cannot be executed.",
        127: "COMMAND was not found.",
    },
)
@click.command(cls=SerfCommand, context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="-- COMMAND...")
def run(*, command: tuple[str, ...]) -> int:
    """Run COMMAND once, with an agent that drains it before it stops.

    The agent takes its settings from variables and files, as 'gossip agent' does. It joins when a service's
    port accepts connections, and is restarted if it dies.

    On SIGTERM, SIGINT, SIGQUIT or the signal in GOSSIP_STOP_SIGNAL, the agent leaves the cluster, and then
    COMMAND gets that signal. Other signals go to COMMAND at once. If COMMAND still listens 15s after a SIGINT
    or SIGQUIT that is not in GOSSIP_STOP_SIGNAL, the agent joins again.
    """
    require_linux()
    if not command:
        raise click.UsageError("no command to run: write it after '--', or repeat the image's CMD")
    from gossip.run.command import run_command

    return run_command(list(command))
