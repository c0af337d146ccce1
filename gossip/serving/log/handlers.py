"""Log handlers: one line per record on stderr (logfmt or JSON), and a buffer of lines for IPC monitors.

Call sites use the standard library: ``log.info("member joined", extra={"member": name})``. Each item of
`extra` becomes a field of the line. Pass durations as `Seconds`. Names and reasons from peers are untrusted,
so fields are quoted and one record is always one line.
"""

import json
import logging
import re
import sys
import time
import traceback
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, lru_cache
from itertools import islice
from json.encoder import encode_basestring_ascii
from types import TracebackType
from typing import Self, TextIO

from gossip.serving.log.writer import LineWriter
from gossip.settings.duration import Seconds
from gossip.system.journald import DEBUG, ERROR, INFO, WARNING, is_journal, with_priority

TRACE = 5
LEVELS = {
    "TRACE": TRACE,
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERR": logging.ERROR,
}
STDERR = 2
REMEMBERED_LINES = 512
"""The number of lines that Serf keeps for a monitor that connects late."""
MAX_TEXT = 1024
"""Maximum characters in a field or message. Longer text is truncated, because peers control some of it."""
MAX_TRACEBACK = 8192
"""Maximum characters in a traceback. The outermost frames are dropped first."""
CACHED_HEADS = 4
"""How many beginnings of lines are cached. The lines about one datagram differ only in their fields."""

_BUILT_IN_ATTRIBUTES = len(vars(logging.LogRecord("", 0, "", 0, "", (), None)))
"""How many attributes every record has before its fields."""
_STANDARD = frozenset(logging.makeLogRecord({}).__dict__) | {"message", "asctime", "taskName", "_logfmt"}
_PLAIN_WORD = re.compile(r"[!#-<>-\[\]-~]+")  # printable ASCII without a space, ", = or backslash
_NAMES = {level: name for name, level in LEVELS.items()}
_PRIORITIES = {"TRACE": DEBUG, "DEBUG": DEBUG, "INFO": INFO, "WARN": WARNING, "ERR": ERROR}

log = logging.getLogger("gossip.agent")

Listener = Callable[[int, str], None]


@cache
def level_name(levelno: int) -> str:
    """Return Serf's name of the level at or below `levelno`."""
    return next((_NAMES[level] for level in sorted(_NAMES, reverse=True) if level <= levelno), "TRACE")


class Logfmt(logging.Formatter):
    """Formats records as ``ts=… level=info logger=gossip.agent msg="member joined" member=web-1``."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line."""
        head = _logfmt_head(record.created, record.msecs, record.levelno, record.name, _message(record))
        pairs = record.__dict__["_logfmt"] = _pairs(record)  # `SerfLines` formats the same record next
        trace = _traceback(record)
        return f"{head}{pairs} traceback={_quote(trace)}" if trace else head + pairs


class JsonLines(logging.Formatter):
    """Formats each record as one JSON object, with the same fields as `Logfmt`."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line."""
        line: dict[str, object] = {
            "ts": _timestamp(record.created, record.msecs),
            "level": _severity(record.levelno),
            "logger": record.name,
            "msg": _message(record),
        }
        for key, value in record_fields(record):
            line[key] = _json_value(value)
        if trace := _traceback(record):
            line["traceback"] = trace
        return json.dumps(line)


class SerfLines(logging.Formatter):
    """Formats records as Serf does, for monitor clients: ``2024/11/22 17:45:00 [INFO] agent: …``."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line."""
        pairs = record.__dict__.get("_logfmt") or _pairs(record)
        return _serf_head(int(record.created), record.levelno, record.name, _message(record)) + pairs


class _DirectHandler(logging.Handler):
    """A handler without filters, whose `emit` is thread-safe. It therefore needs no lock."""

    def handle(self, record: logging.LogRecord) -> bool:
        self.emit(record)
        return True


class LogRing(_DirectHandler):
    """Keeps the last `REMEMBERED_LINES` lines and passes new lines to listeners. Use it in a ``with`` block.

    A listener is called in the thread that logs, so it must do no more than hand the line over. While a
    listener wants a more verbose level than the configured one, the logger uses that level.
    """

    def __init__(self, level: str, attach_to: logging.Logger | None = None) -> None:
        """Attach to the root logger and control its level. With `attach_to`, only attach to that logger."""
        super().__init__(TRACE)
        self.setFormatter(SerfLines())
        self._lines: deque[tuple[int, str]] = deque(maxlen=REMEMBERED_LINES)
        self._listeners: dict[Listener, int] = {}
        self._base = LEVELS[level]
        self._logger = attach_to or logging.getLogger()
        self._sets_level = attach_to is None
        self._before = logging.NOTSET

    def __enter__(self) -> Self:
        """Start listening to all log records."""
        self._before = self._logger.level
        self._logger.addHandler(self)
        self._apply_level()
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Stop, and restore the logger."""
        self._logger.removeHandler(self)
        if self._sets_level:
            self._logger.setLevel(self._before)

    def set_level(self, level: str) -> None:
        """Change the level of the log, one of `LEVELS`."""
        self._base = LEVELS[level]
        self._apply_level()

    def subscribe(self, listener: Listener, levelno: int) -> list[str]:
        """Return the buffered lines at `levelno` or above, and send all later ones to `listener`."""
        self._listeners[listener] = levelno
        self._apply_level()
        return [line for level, line in self._lines if level >= levelno]

    def unsubscribe(self, listener: Listener) -> None:
        """Stop sending lines to `listener`."""
        self._listeners.pop(listener, None)
        self._apply_level()

    def emit(self, record: logging.LogRecord) -> None:
        """Buffer the record's line and send it to the listeners. Formatting errors are ignored."""
        try:
            line = self.format(record)
            self._lines.append((record.levelno, line))
            for listener, levelno in list(self._listeners.items()):
                if record.levelno >= levelno:
                    listener(record.levelno, line)
        except Exception:
            return

    def _apply_level(self) -> None:
        if self._sets_level:
            self._logger.setLevel(min((self._base, *self._listeners.values())))


class StderrHandler(_DirectHandler):
    """Lines on stderr, written in a separate thread (`gossip.serving.log.writer`)."""

    def __init__(self, log_format: str, level: str, stream: TextIO | None = None) -> None:
        super().__init__(LEVELS[level])
        self.setFormatter(JsonLines() if log_format == "json" else Logfmt())
        self._writer = LineWriter(stream or sys.stderr, self._report_dropped)
        self._is_for_journal = stream is None and is_journal(STDERR)

    @property
    def dropped(self) -> int:
        """The number of lines dropped because stderr was not being read."""
        return self._writer.dropped

    def emit(self, record: logging.LogRecord) -> None:
        """Queue the record's line, or a placeholder if the record cannot be formatted."""
        try:
            self._writer.put(self._line(record))
        except Exception as error:
            self._writer.put(
                f"cannot format a line of the log: {type(error).__name__} for {record.msg!r:.200}"
            )

    def say(self, text: str) -> None:
        """Queue a fatal error message as plain text."""
        self._writer.put(with_priority(text, ERROR) if self._is_for_journal else text)

    def close(self) -> None:
        """Flush the queued lines, waiting for a limited time."""
        self._writer.close()
        super().close()

    def _report_dropped(self, lines: int) -> str:
        fields = {"msg": "log lines dropped: nobody read them", "levelno": logging.WARNING, "lines": lines}
        return self._line(logging.makeLogRecord({"name": "gossip.agent", **fields}))

    def _line(self, record: logging.LogRecord) -> str:
        line = self.format(record)
        return with_priority(line, _PRIORITIES[level_name(record.levelno)]) if self._is_for_journal else line


def dropped_lines() -> int:
    """Return how many lines of this program's log were lost because they were not read."""
    handlers = logging.getLogger().handlers
    return sum(handler.dropped for handler in handlers if isinstance(handler, StderrHandler))


@contextmanager
def logging_to_stderr(log_format: str, level: str) -> Iterator[StderrHandler]:
    """Write the whole program's log to stderr for as long as the context lasts.

    Python's own messages (warnings, exceptions that cannot be caught) are written there, too.
    """
    root = logging.getLogger()
    handler, before = StderrHandler(log_format, level), root.level
    root.addHandler(handler)
    root.setLevel(LEVELS[level])
    hook, sys.unraisablehook = sys.unraisablehook, _log_unraisable
    logging.captureWarnings(True)
    try:
        yield handler
    finally:
        logging.captureWarnings(False)
        sys.unraisablehook = hook
        root.removeHandler(handler)
        root.setLevel(before)
        handler.close()


class _MessageWithFields(str):
    """A record's `msg` that still equals the plain message, but is printed with the record's fields."""

    fields = ""

    def __str__(self) -> str:
        return self + self.fields


@contextmanager
def fields_in_messages(logger: logging.Logger) -> Iterator[None]:
    """Append the fields of `logger`'s records to their messages, for the formatters of a host program.

    The standard library's formatters ignore `extra`, so they would show no member, address or reason.
    """

    def append_fields(record: logging.LogRecord) -> bool:
        if type(record.msg) is str and not record.args:
            record.msg = message = _MessageWithFields(record.msg)
            message.fields = _pairs(record)
        return True

    logger.addFilter(append_fields)
    try:
        yield
    finally:
        logger.removeFilter(append_fields)


def _log_unraisable(unraisable: "sys.UnraisableHookArgs") -> None:
    where = f"{unraisable.object!r:.200}"
    log.error(unraisable.err_msg or "exception ignored", exc_info=unraisable.exc_value, extra={"in": where})


@cache
def _severity(levelno: int) -> str:
    name = level_name(levelno).lower()
    return "error" if name == "err" else name


def _message(record: logging.LogRecord) -> str:
    text = record.getMessage()
    if isinstance(record.msg, _MessageWithFields):
        text = text.removesuffix(record.msg.fields)
    if record.exc_info and record.exc_info[1] is not None:
        error = record.exc_info[1]
        text = f"{text}: {type(error).__name__}: {error}"
    return _truncate(text)


def _traceback(record: logging.LogRecord) -> str:
    """Return the traceback of an error; only the innermost frames if it is long."""
    if not record.exc_info or record.exc_info[1] is None:
        return ""
    text = "".join(traceback.format_exception(record.exc_info[1]))
    return text if len(text) <= MAX_TRACEBACK else f"…{text[-MAX_TRACEBACK:]}"


def record_fields(record: logging.LogRecord) -> list[tuple[str, object]]:
    """Return the keys and values that were logged with the message of `record`."""
    added = islice(record.__dict__.items(), _BUILT_IN_ATTRIBUTES, None)
    return [item for item in added if item[0] not in _STANDARD]


def _pairs(record: logging.LogRecord) -> str:
    """Format the fields of `record` as logfmt. A duration includes its unit."""
    pairs = ""
    for key, value in record_fields(record):
        if isinstance(value, Seconds):
            pairs += f" {key}={value:.3f}".rstrip("0").rstrip(".") + "s"
        else:
            pairs += f" {key}={_quote(_truncate(str(value)))}"
    return pairs


def _json_value(value: object) -> object:
    """Convert `value` for JSON. A duration becomes a number of seconds."""
    if isinstance(value, Seconds):
        return round(float(value), 3)
    return value if isinstance(value, int | float) else _truncate(str(value))


def _truncate(text: str) -> str:
    return text if len(text) <= MAX_TEXT else f"{text[:MAX_TEXT]}…"


def _quote(text: str) -> str:
    """Return `text` unchanged if it is one plain word, otherwise as a JSON string (ASCII, one line)."""
    return text if _PLAIN_WORD.fullmatch(text) else encode_basestring_ascii(text)


@lru_cache(maxsize=CACHED_HEADS)
def _logfmt_head(created: float, msecs: float, levelno: int, logger: str, message: str) -> str:
    return f"ts={_timestamp(created, msecs)} level={_severity(levelno)} logger={logger} msg={_quote(message)}"


@lru_cache(maxsize=CACHED_HEADS)
def _serf_head(second: int, levelno: int, logger: str, message: str) -> str:
    stamp = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(second))
    text = message if message.isprintable() else encode_basestring_ascii(message)[1:-1]
    return f"{stamp} [{level_name(levelno)}] {logger.removeprefix('gossip.')}: {text}"


@lru_cache(maxsize=1)
def _utc_second(second: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(second))


def _timestamp(created: float, msecs: float) -> str:
    return f"{_utc_second(int(created))}.{int(msecs):03d}Z"
