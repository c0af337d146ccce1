"""Notices at a start that lb.toml has been lost, for example with its mount. All functions block.

lb.toml in the settings directory is optional, so a start without that file would replace the site's
passwords, routes and HTTPS with the defaults. A run that reads the file therefore records its path next to
haproxy.cfg (the *target*). A file that a flag or a variable names needs no record, because it must exist.
"""

import logging
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from gossip.errors import os_reason
from gossip.settings.locations import SETTINGS_DIR, named_file
from lb.settings.locations import DEFAULT_FILE_NAME
from lb.state_files.directory import Directory, SwapError
from lb.state_files.state_file import MAX_STATE_BYTES

log = logging.getLogger("lb")

RECORD_NAME = ".lb.settings-path"


def record_settings_file(file: Path | None, target: Path, environ: Mapping[str, str]) -> None:
    """Record that the site has its settings from `file`, if that is lb.toml in the settings directory."""
    directory = named_file(environ, SETTINGS_DIR)
    if directory is None or file != directory / DEFAULT_FILE_NAME:
        return
    path = (directory / DEFAULT_FILE_NAME).absolute()
    if path == _recorded_path(target):
        return
    try:
        Directory(target.parent).write(RECORD_NAME, bytes(path))
    except SwapError as error:
        log.warning("cannot record that the site needs its settings file", extra={"reason": str(error)})


def why_settings_are_lost(file: Path | None, target: Path) -> str:
    """Return why the site must not start, or "" if it may. `file` is the settings file that was found."""
    path = _recorded_path(target)
    if file is not None or path is None:
        return ""
    try:
        path.lstat()
    except OSError as error:
        return (
            f"cannot read {path}, which had this site's settings: {os_reason(error)}; restore the file or "
            f"its mount. To run without those settings, leave an empty file, or delete "
            f"{target.with_name(RECORD_NAME)}"
        )
    return ""  # the file exists, but this run was started without the settings directory


def _recorded_path(target: Path) -> Path | None:
    with suppress(SwapError):
        content = Directory(target.parent).read(RECORD_NAME, MAX_STATE_BYTES)
        if content and b"\0" not in content:  # a power cut can leave zeros
            return Path(os.fsdecode(content))
    return None
