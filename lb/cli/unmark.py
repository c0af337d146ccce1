"""``gossip-lb unmark``: remove the markers from a user-managed haproxy.cfg, and keep its current servers."""

from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import has_managed_block, unmark_blocks
from lb.haproxy.files.config_file import ConfigFile, RejectedError
from lb.settings.loader import load_haproxy_access
from lb.site.host_facts import validator_of

DONE, NO_MARKERS = 0, 1


def unmark(overrides: Mapping[str, object], config_file: Path | None, echo: Callable[[str], object]) -> int:
    """Remove the markers and the lines that only gossip-lb needs. Return 1 if the file has no markers.

    Raises:
        ConfigError: the settings or the markers are invalid, or gossip-lb is running.
        SwapError: the file cannot be written, or HAProxy rejects the result.
    """
    config = load_haproxy_access(overrides, config_file)
    file = ConfigFile(config.target, validator_of(config))
    file.open()
    with closing(file):
        content = file.read()
        if content is None or not has_managed_block(content):
            echo(f"{file.target} has no gossip-lb markers")
            return NO_MARKERS
        try:
            new_content = unmark_blocks(content)
        except ConfigError as error:
            raise ConfigError(f"cannot find the managed blocks in {file.target}: {error}") from error
        rejection = _replace(file, content, new_content)
    echo(f"{file.target} is no longer managed by gossip-lb. Its current servers were kept.")
    if rejection:
        echo(f"haproxy rejects the file, as it did before: {rejection}")
    return DONE


def _replace(file: ConfigFile, content: bytes, new_content: bytes) -> str:
    """Replace `content` with `new_content`, and return an empty string if HAProxy accepts the new file.

    If HAProxy rejects both versions, the error is not caused by this change. The file is then replaced
    anyway, and HAProxy's error is returned.
    """
    try:
        file.swap(new_content, may_replace=[content])
    except RejectedError as error:
        try:
            file.validate(content)
        except RejectedError:
            file.swap(new_content, may_replace=[content], should_validate=False)
            return str(error)
        raise
    return ""
