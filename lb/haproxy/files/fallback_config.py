"""Lets HAProxy start although its file does not work: the last good copy stands in for it.

HAProxy reads its file once, at the start. So the copy is in the file's place only until HAProxy answers; then
the file is as its owner left it again. His text is kept beside the file: any process may give it back.

``python -m lb.haproxy.files.fallback_config FILE`` lends where something else than gossip-lb starts HAProxy;
the gossip-lb there gives back.
"""

import logging
import sys
from pathlib import Path

from lb.haproxy.files.config_file import ConfigFile, RejectedError
from lb.haproxy.files.directory import SwapError
from lb.haproxy.process.validate import Validator

log = logging.getLogger("lb.deploy.stand_in")  # also if this file is the program

INVALID = "invalid"
REPLACED_NAME = ".lb.refused"


class FallbackConfig:
    """The stand-in for `file`. All methods block."""

    __slots__ = ("_file",)

    def __init__(self, file: ConfigFile) -> None:
        self._file = file

    def lend(self) -> None:
        """Put the last good copy in place if HAProxy refuses the file, and there is one.

        Raises:
            SwapError: the owner's text cannot be kept, or the copy cannot be written.
        """
        content, good = self._file.read(), self._file.read_good()
        if content is None or good is None or content == good:
            return
        try:
            self._file.validate(content)
        except RejectedError as error:
            kept = self._file.keep_copy(content, INVALID)
            self._file.write_beside(REPLACED_NAME, content)
            self._file.write_beside(self._file.target.name, good)
            extra = {"file": self._file.target, "copy": kept, "reason": str(error)}
            log.error("haproxy refuses its file: starting it with the last good one", extra=extra)  # noqa: TRY400

    def give_back(self) -> None:
        """Put the owner's text back, unless he has written another one meanwhile.

        If that is impossible now, as on a full disk, the next call does it.
        """
        try:
            owners = self._file.read_beside(REPLACED_NAME)
            if owners is None:
                return
            if self._file.read() == self._file.read_good():
                self._file.write_beside(self._file.target.name, owners)
            (self._file.directory / REPLACED_NAME).unlink(missing_ok=True)
        except (SwapError, OSError) as error:
            extra = {"file": self._file.target, "reason": str(error)}
            log.warning("cannot put the owner's file back yet", extra=extra)


def main(path: str) -> None:
    """Lend once; a HAProxy that then does not start says why."""
    from gossip.agent.log.handlers import logging_to_stderr

    with logging_to_stderr("logfmt", "INFO"):
        try:
            FallbackConfig(ConfigFile(Path(path), Validator())).lend()
        except SwapError as error:
            log.error("cannot prepare haproxy's start", extra={"reason": str(error)})  # noqa: TRY400


if __name__ == "__main__":
    main(sys.argv[1])
