"""``completion``: print the shell completion script. Both programs have this command."""

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented

SHELLS = ("bash", "zsh", "fish")


@documented(
    "# Add this line to ~/.bashrc",
    'eval "$({program} completion bash)"',
    "{program} completion fish > ~/.config/fish/completions/{program}.fish",
)
@click.command(cls=SerfCommand)
@click.argument("shell", type=click.Choice(SHELLS))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print the script that makes a shell complete commands and flags."""
    from click.shell_completion import get_completion_class

    kind = get_completion_class(shell)
    assert kind is not None  # click knows all of SHELLS
    root = ctx.find_root()
    program = root.command_path
    variable = f"_{program.replace('-', '_').upper()}_COMPLETE"  # click looks for this name
    click.echo(kind(root.command, {}, program, variable).source())
