"""Turns settings into the flags of a command. A flag that is not given has the value None or ().

The settings are loaded only when the command is parsed or shows its help. Listing the commands of a program
therefore does not import the modules that declare settings.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gossip.cli.go_flags import SerfCommand
from gossip.settings.unsupported import ABSENT_FLAGS

if TYPE_CHECKING:
    from msgspec import Struct

    from gossip.settings.setting import Declared

AGENT_PREFIX = "GOSSIP_"
OBSOLETE_SETTINGS = frozenset(("msgpack_use_new_time_format",))
"""Settings without effect. The help hides them, but Serf's files may set them."""

config_files_option = click.option(
    "--config-file",
    "--config-dir",
    "config_files",
    type=click.Path(path_type=Path),
    multiple=True,
    help=(
        "Agent configuration file (TOML or Serf's JSON), or a directory of such files. Repeatable.  "
        "[env var: GOSSIP_CONFIG_FILE]"
    ),
)
"""Both flags are one option, so that files and directories are read in the order given, as in Serf."""


print_config_option = click.option(
    "--print-config", is_flag=True, help="Print every setting with its value and its source, and exit."
)


class SettingsCommand(SerfCommand):
    """A command whose flags are settings.

    `settings` returns the options, which come before the command's other parameters. `without_flag` returns
    a paragraph about each setting that has no flag.
    """

    def __init__(
        self,
        name: str | None,
        *,
        settings: Callable[[], Iterable[click.Parameter]],
        without_flag: Callable[[], Iterable[str]] = tuple,
        callback: Callable[..., object] | None = None,
        params: list[click.Parameter] | None = None,
        help: str | None = None,
    ) -> None:
        super().__init__(name, callback=callback, params=params, help=help)
        self._settings = settings
        self._without_flag = without_flag
        self._others = self.params
        self.absent_flags = ABSENT_FLAGS

    def notes(self) -> Mapping[str, str]:
        """Return the section about the settings that have no flag."""
        text = "\n\n".join(self._without_flag())
        return {"Settings without a flag": text} if text else {}

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return all parameters, creating the options for the settings on first use."""
        if self.params is self._others:
            self.params = [*self._settings(), *self._others]
        return super().get_params(ctx)

    def invoke(self, ctx: click.Context) -> object:
        """Free the options for the settings, which would stay in an agent's memory, and run the command."""
        self.params = self._others
        return super().invoke(ctx)


def setting_flags(
    kind: "type[Struct]",
    leave_out: Collection[str] = (),
    *,
    prefix: str = AGENT_PREFIX,
    shown: Collection[str] | None = None,
) -> list[click.Parameter]:
    """Return an option for each setting of `kind` that has a flag, except for the settings in `leave_out`.

    `prefix` starts the names of the settings' variables. If `shown` is given, the help lists only those
    settings. The other flags are still accepted.
    """
    from gossip.settings.setting import settings_of

    return [
        _option(item, prefix, hidden=name in OBSOLETE_SETTINGS or (shown is not None and name not in shown))
        for name, item in settings_of(kind).items()
        if item.setting.flag and name not in leave_out
    ]


def variables_without_flag(kind: "type[Struct]", prefix: str = AGENT_PREFIX) -> list[str]:
    """Return a paragraph about each setting of `kind` that has a variable but no flag."""
    from gossip.settings.setting import settings_of

    return [
        f"{variable}: {item.setting.help}"
        + (f"  [default: {item.default_text}]" if item.default_text else "")
        for name, item in settings_of(kind).items()
        if not item.setting.flag and name not in OBSOLETE_SETTINGS
        for variable in item.variables(prefix)
    ]


def _option(item: "Declared", prefix: str, *, hidden: bool) -> click.Option:
    setting = item.setting
    spelling = f"{setting.flag}/{item.off_flag}" if item.is_switch else setting.flag
    repeatable = " Repeatable." if item.is_repeatable else ""
    default = f"; default: {item.default_text}" if item.default_text else ""
    # The variable is only named here. gossip.settings reads it, so that an error can name its source.
    variables = " or ".join(reversed(item.variables(prefix)))
    text = f"{setting.help}{repeatable}  [env var: {variables}{default}]"
    if item.is_switch:
        return click.Option([spelling, item.name], default=None, help=text, hidden=hidden)
    metavar = setting.metavar or "TEXT"
    return click.Option(
        [spelling, item.name], metavar=metavar, multiple=item.is_repeatable, help=text, hidden=hidden
    )
