"""Starts HAProxy with the last known good configuration if haproxy.cfg is invalid.

HAProxy reads its configuration only at startup. The last known good file therefore replaces haproxy.cfg only
until HAProxy responds, and then the operator's version is put back. In the meantime the operator's version is
saved as ``.lb.refused``, so that a different process can restore it.

If gossip-lb does not start HAProxy itself, run ``python -m lb.haproxy.files.fallback_config FILE`` before
HAProxy starts. The gossip-lb that manages the file then restores the operator's version.
"""

import logging
import sys
from pathlib import Path

from lb.haproxy.files.config_file import ConfigFile, RejectedError
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.process.validate import Validator
from lb.state_files.directory import SwapError

log = logging.getLogger("lb")

INVALID = "invalid"
REPLACED_NAME = ".lb.refused"


class FallbackConfig:
    """Temporarily replaces `file` with the last known good configuration. All methods block."""

    def __init__(self, file: ConfigFile) -> None:
        self._file = file

    def install_fallback(self) -> None:
        """Install the last known good configuration, if one exists and HAProxy cannot run the current file.

        Raises:
            SwapError: the operator's version cannot be saved, or the fallback cannot be written.
        """
        content, good = self._file.read(), self._file.read_good()
        if content is None or good is None or content == good:
            return
        try:
            self._file.validate(content)
            if problem := find_unbindable(good, content, master=None):
                raise RejectedError(problem)  # noqa: TRY301 - HAProxy would reject the file a moment later
        except RejectedError as error:
            backup = self._file.back_up(content, INVALID)
            self._file.write_sibling(REPLACED_NAME, content)
            self._file.write_sibling(self._file.target.name, good)
            extra = {"file": self._file.target, "copy": backup, "reason": str(error)}
            log.error("haproxy refuses its file: starting it with the last good one", extra=extra)  # noqa: TRY400

    def restore_original(self) -> None:
        """Restore the operator's version, unless the file has been edited since the fallback was installed.

        If the file cannot be written, for example on a full disk, the next call tries again.
        """
        try:
            original = self._file.read_sibling(REPLACED_NAME)
            if original is None:
                return
            if self._file.read() == self._file.read_good():
                self._file.write_sibling(self._file.target.name, original)
            (self._file.directory / REPLACED_NAME).unlink(missing_ok=True)
        except (SwapError, OSError) as error:
            extra = {"file": self._file.target, "reason": str(error)}
            log.warning("cannot put the owner's file back yet", extra=extra)


def main(path: str) -> None:
    """Install the fallback if needed. A failure is only logged: HAProxy reports an invalid file itself."""
    from gossip.serving.log.handlers import logging_to_stderr

    with logging_to_stderr("logfmt", "INFO"):
        try:
            FallbackConfig(ConfigFile(Path(path), Validator())).install_fallback()
        except SwapError as error:
            log.error("cannot prepare haproxy's start", extra={"reason": str(error)})  # noqa: TRY400


if __name__ == "__main__":
    main(sys.argv[1])
