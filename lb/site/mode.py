"""Decides how haproxy.cfg is made, from the settings and the files on disk. This module does no I/O."""

from enum import Enum, auto

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import has_managed_block
from lb.haproxy.files.config_file import GOOD_NAME
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.takeover.take_over import rejection_message
from lb.settings.config import LbConfig


class SiteMode(Enum):
    """Where the lines of haproxy.cfg come from."""

    GENERATED = auto()  # from the built-in template or a Jinja2 template
    PLAIN_TEMPLATE = auto()  # from the operator's haproxy.cfg in another place, plus managed blocks
    IN_PLACE = auto()  # haproxy.cfg is the operator's, and gossip-lb changes only its managed blocks


def choose_mode(settings: LbConfig, found: FileOnDisk, *, is_template_plain: bool) -> SiteMode:
    """Return the mode for `settings` and the haproxy.cfg that was `found`.

    Raises:
        ConfigError: the operator's own lines would be lost.
    """
    target = settings.target
    if found.content is None and has_managed_block(found.good or b"") and not settings.template:
        good = target.with_name(GOOD_NAME)
        raise ConfigError(f"{target} is gone: restore it (haproxy ran {good}), or remove both")
    if _is_in_place(settings, found):
        return SiteMode.IN_PLACE
    if has_managed_block(found.content or b"") and not settings.template and not settings.take_over:
        raise ConfigError(
            f"{target} was generated from your own haproxy.cfg: start with that --template again, "
            "with --backend NAME to keep the file's current lines, or with --take-over to replace them"
        )
    if found.is_user_managed and not settings.take_over:
        raise ConfigError(rejection_message(target))
    return SiteMode.PLAIN_TEMPLATE if is_template_plain else SiteMode.GENERATED


def needs_take_over(settings: LbConfig, found: FileOnDisk) -> bool:
    """Return whether `settings` would replace a haproxy.cfg that the operator has written."""
    return found.is_user_managed and not _is_in_place(settings, found)


def _is_in_place(settings: LbConfig, found: FileOnDisk) -> bool:
    """Return whether haproxy.cfg is managed in place, which the operator requests by naming a backend.

    This also applies to a file that was generated from a plain ``--template`` once that flag is omitted,
    because the operator's lines then exist only in that file.
    """
    has_user_lines = found.is_user_managed or has_managed_block(found.content or b"")
    return has_user_lines and settings.names_backend and not settings.take_over and not settings.template
