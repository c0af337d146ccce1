"""``gossip-lb unmark``: gives a person's haproxy.cfg back to him, with the servers that it has."""

from collections.abc import Callable, Mapping
from pathlib import Path

from gossip.errors import ConfigError
from lb.config_loader import load_surroundings
from lb.haproxy.config.managed_block import has_marks, unmarked
from lb.haproxy.files.config_file import ConfigFile, RejectedError

DONE, NOTHING = 0, 1


def unmark(overrides: Mapping[str, object], config_file: Path | None, echo: Callable[[str], object]) -> int:
    """Remove the marks, and the lines that only gossip-lb needs; return 1 if there are none.

    Raises:
        ConfigError: the configuration is wrong, or a gossip-lb is running.
        SwapError: the file cannot be written, or HAProxy refuses the result.
    """
    config = load_surroundings(overrides, config_file)
    file = ConfigFile(config.target, config.validator)
    file.open()
    try:
        content = file.read()
        if content is None or not has_marks(content):
            echo(f"{file.target} has no marked lines")
            return NOTHING
        try:
            wanted = unmarked(content)
        except ConfigError as error:
            raise ConfigError(f"cannot tell which lines of {file.target} are yours: {error}") from error
        trouble = _give_back(file, content, wanted)
    finally:
        file.close()
    echo(f"{file.target} is all yours: its servers stay, and nothing changes them any more")
    if trouble:
        echo(f"haproxy refuses it, as before: {trouble}")
    return DONE


def _give_back(file: ConfigFile, content: bytes, wanted: bytes) -> str:
    """Replace `content` by `wanted`; return why HAProxy refuses both, "" if it accepts the new one."""
    try:
        file.swap(wanted, may_replace=[content])
    except RejectedError as error:
        try:
            file.validate(content)
        except RejectedError:
            file.swap(wanted, may_replace=[content], is_tested=False)
            return str(error)
        raise
    return ""
