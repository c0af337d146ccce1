"""Reads the health check settings of each backend that matter for a drain. No I/O."""

import re
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from lb.haproxy.config.parser import BACKEND_SECTIONS, Section, abridged, sections, unquoted

DEFAULT_INTERVAL = 2.0
"""HAProxy's default for ``inter``, in seconds."""
_DURATION = re.compile(r"([0-9]{1,10})(us|ms|s|m|h|d)?")
_SECONDS = {"us": 1e-6, "ms": 1e-3, None: 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}


class CheckSettings(NamedTuple):
    """The settings of one backend. If its servers differ, these are the most cautious values."""

    interval: float = DEFAULT_INTERVAL
    aborts_requests: bool = False  # ``on-marked-down shutdown-sessions``, which MAINT triggers too


@lru_cache(maxsize=1)
def check_settings(content: bytes) -> dict[str, CheckSettings]:
    """Return the settings of each backend in a configuration."""
    defaults: dict[str, CheckSettings] = {}  # by name
    latest, found = CheckSettings(), {}
    for section in sections(abridged(content, b"inter", b"on-marked-down")):
        parent = section.header.words[2 if section.name else 1 :]
        named = defaults.get(unquoted("".join(parent[1:2]))) if parent[:1] == ("from",) else None
        if section.keyword == "defaults":
            latest = defaults[section.name] = _read(section, named or CheckSettings())
        elif section.keyword in BACKEND_SECTIONS:
            found[section.name] = _read(section, named or latest)
    return found


def _read(section: Section, inherited: CheckSettings) -> CheckSettings:
    default, aborts_requests = inherited
    intervals = []
    for line in section.lines:
        if line.words[0] in ("server", "server-template", "default-server"):
            pairs = list(pairwise(line.words))
            aborts_requests |= ("on-marked-down", "shutdown-sessions") in pairs
            durations = (_DURATION.fullmatch(value) for word, value in pairs if word == "inter")
            interval = max((int(d[1]) * _SECONDS[d[2]] for d in durations if d is not None), default=default)
            if line.words[0] == "default-server":
                default = interval
            else:
                intervals.append(interval)
    return CheckSettings(max(intervals, default=default), aborts_requests)
