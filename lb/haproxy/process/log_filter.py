"""Copies HAProxy's output to a container's log, without the lines that would mislead an operator.

`lb.haproxy.process.log_levels` decides which lines those are. All other lines stay as they are, so that
programs can still parse an access log. The filter is a process of its own, because HAProxy's failures must
also be logged while gossip-lb is down. It imports only the standard library.
"""

import logging
import re
import sys
from collections.abc import Iterable, Iterator

from lb.haproxy.process.log_levels import LogLevels

_PROCESS_NOTICE = re.compile(rb"\[NOTICE\](?!.*(New server registered|Server deleted))")
"""Matches the notices about HAProxy's starts and reloads. gossip-lb itself logs the changes of servers."""


def shown_lines(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the lines above debug level, and the notices about HAProxy's processes."""
    levels = LogLevels()
    for line in lines:
        level = levels.level_of(line.decode("utf-8", "replace").rstrip())
        if level > logging.DEBUG or _PROCESS_NOTICE.match(line):
            yield line


def main() -> None:
    """Filter standard input until it ends."""
    for line in shown_lines(sys.stdin.buffer):
        sys.stdout.buffer.write(line)
        sys.stdout.buffer.flush()
