"""Chooses the level at which gossip-lb relays each line of HAProxy's output. No I/O.

HAProxy's own levels do not say what an operator should read. HAProxy warns about every state change of a
server, including those that gossip-lb has asked for, and it writes most events twice: first with a prefix to
standard error, and then without the prefix to its ``log`` target. So the levels are:

- warning: a failed health check, and HAProxy's alerts. One failed server can cause an alert, so an alert is
  not an error.
- debug: the second copy of an event, reloads, stops, changes of administrative state, and a server's first
  UP. gossip-lb logs the drains, reloads and stops in its own words.
- info: everything else, including the recovery of a server whose health check had failed.
"""

import logging
import re
from collections import deque

MAX_FAILED_SERVERS = 4096
"""Failed servers that are remembered. The recovery of a forgotten server is logged at debug level."""
DUPLICATE_WINDOW = 16
"""Prefixed lines that may still get a second copy. HAProxy's threads can interleave their lines."""
_PREFIX = re.compile(r"\[(?P<level>[A-Z]+)\] +(?:\S+ )?\(\d+\) : (?:CLI : )?")
_RELOAD = re.compile(r"Proxy .* stopped|Former worker .* exited with code 0")
_STOP_BEGINS, _STOP_ENDS = "Exiting Master process", "All workers exited"
_STOP_STEP = re.compile(r"\w+ worker .* exited with code (0|143)\b|socketpair: Cannot transfer the fd")
"""The normal end of a worker, and gossip-lb's poll that arrives after it."""
_SERVER = re.compile(r"(?:Backup )?Server (?P<name>\S+) (?P<event>.*)")
_WAIT_SERVER = "/lb:wait"
"""Importing this name would load the configuration's parser into the image's small log filter."""
_SET_DOWN = "is DOWN, changed from CLI"
_ADMINISTRATIVE = re.compile(
    r"(is going DOWN for|was DOWN and now enters) maintenance(?! \()"  # a cause in brackets is a DNS failure
    r"|enters drain state|remains in forced|is \S+ \(leaving (forced )?(drain|maintenance)\)"
    r"|is \w+, changed from (CLI|server-state)"
)
_NO_SERVER = re.compile(r"\w+ \S+ has no server available!")


class LogLevels:
    """Classifies the lines of one HAProxy, which must be passed in order."""

    def __init__(self) -> None:
        self._prefixed: deque[str] = deque(maxlen=DUPLICATE_WINDOW)
        self._failed: dict[str, None] = {}  # servers whose last check failed, oldest first
        self._is_stopping = False
        self._was_set_down = False  # the latest server has left rotation although nothing has failed

    def level_of(self, line: str) -> int:
        """Return the log level for the next line."""
        prefix = _PREFIX.match(line)
        text = line[prefix.end() :] if prefix else line
        unquoted = text.replace("'", "")  # only the first copy quotes the names of backends
        if prefix:
            self._prefixed.append(unquoted)
        elif unquoted in self._prefixed:
            self._prefixed.remove(unquoted)
            return logging.DEBUG
        if self._track_stop(text):
            return logging.DEBUG
        if server := _SERVER.match(text):
            return self._server_level(server["name"], server["event"])
        if self._was_set_down and _NO_SERVER.match(text):  # the first server awaits its first health check
            self._was_set_down = False
            return logging.DEBUG
        if line.startswith("[ALERT]"):
            return logging.WARNING
        return logging.DEBUG if line.startswith("[NOTICE]") or _RELOAD.match(text) else logging.INFO

    def _track_stop(self, text: str) -> bool:
        """Return whether `text` reports a normal step of a stop that the master was asked for."""
        if text.startswith(_STOP_BEGINS):
            self._is_stopping = True
            return True
        if self._is_stopping and text.startswith(_STOP_ENDS):
            self._is_stopping = False
            return True
        return self._is_stopping and _STOP_STEP.match(text) is not None

    def _server_level(self, name: str, event: str) -> int:
        if not event.startswith("is UP"):  # another thread's health check can pass between two lines
            # The default wait also ends in a backend that has yet to get its first server.
            ends_wait = name.endswith(_WAIT_SERVER) and not self._failed
            self._was_set_down = ends_wait or event.startswith(_SET_DOWN)
        if _ADMINISTRATIVE.match(event):
            return logging.DEBUG
        if event.startswith("is DOWN"):
            self._failed[name] = None
            if len(self._failed) > MAX_FAILED_SERVERS:
                del self._failed[next(iter(self._failed))]
            return logging.WARNING
        if event.startswith("is UP") and name not in self._failed:
            return logging.DEBUG
        self._failed.pop(name, None)
        return logging.INFO
