"""Copies HAProxy's output to a container's log, without the lines that would mislead an operator.

`lb.haproxy.process.log_levels` decides which lines those are. Except for failed requests, the others stay as
they are, so that an access log can be parsed. The filter is a process of its own, because HAProxy's failures
must also be logged while gossip-lb is down. It needs no third-party library.
"""

import logging
import re
import sys
import threading
import time
from collections.abc import Iterable, Iterator

from gossip.serving.log.handlers import Logfmt
from gossip.serving.log.rate_limit import PERIOD
from lb.haproxy.process.failed_requests import FailedRequests, log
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
    handler, failures, lock = logging.StreamHandler(sys.stdout), FailedRequests(), threading.Lock()
    handler.setFormatter(Logfmt())
    log.addHandler(handler)

    def end_periods() -> None:
        while True:
            time.sleep(PERIOD)
            with lock:
                failures.end_period()

    threading.Thread(target=end_periods, daemon=True).start()
    for line in shown_lines(sys.stdin.buffer):
        with lock:
            if not failures.handle(line.decode("utf-8", "replace")):
                sys.stdout.buffer.write(line)
                sys.stdout.buffer.flush()
    with lock:
        failures.end_period()
