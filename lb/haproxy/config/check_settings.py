"""Reads the health check settings of each backend that matter for a drain. No I/O."""

import re
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from lb.haproxy.config.parser import BACKEND_SECTIONS, Section, sections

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
    inherited, found = CheckSettings(), {}
    for section in sections(content):
        if section.keyword == "defaults":
            inherited = _read(section, CheckSettings(aborts_requests=inherited.aborts_requests))
        elif section.keyword in BACKEND_SECTIONS:
            found[section.name] = _read(section, inherited)
    return found


def _read(section: Section, inherited: CheckSettings) -> CheckSettings:
    pairs = {
        pair for line in section.lines if line.words[0].endswith("server") for pair in pairwise(line.words)
    }
    durations = (_DURATION.fullmatch(value) for word, value in pairs if word == "inter")
    intervals = [int(each[1]) * _SECONDS[each[2]] for each in durations if each is not None]
    aborts_requests = inherited.aborts_requests or ("on-marked-down", "shutdown-sessions") in pairs
    return CheckSettings(max(intervals, default=inherited.interval), aborts_requests)
