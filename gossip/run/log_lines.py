"""Writes the parent's log lines in the agent's formats, without the `logging` module."""

import os
import select
import time

from gossip.run.actions import Log


class LogWriter:
    """Writes to the descriptor `fd`. Set `is_json` for JSON lines instead of logfmt."""

    def __init__(self, logger: str, fd: int) -> None:
        self._logger = logger
        self._fd = fd
        self.is_json = False

    def write(self, line: Log) -> None:
        """Write `line`. Drop it if the log is not being read, because the parent must not block."""
        try:
            if select.select([], [self._fd], [], 0)[1]:
                os.write(self._fd, f"{self._format(line, time.time())}\n".encode())
        except OSError:
            return

    def _format(self, line: Log, now: float) -> str:
        """Messages are literals without quotes, and fields are integers, so nothing needs escaping."""
        stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now)) + f".{int(now % 1 * 1000):03}Z"
        if self.is_json:
            head = f'"ts": "{stamp}", "level": "{line.level}", "logger": "{self._logger}"'
            fields = "".join(f', "{key}": {value}' for key, value in line.fields.items())
            return f'{{{head}, "msg": "{line.message}"{fields}}}'
        fields = "".join(f" {key}={value}" for key, value in line.fields.items())
        return f'ts={stamp} level={line.level} logger={self._logger} msg="{line.message}"{fields}'
