"""What a hand-written haproxy.cfg says about the process, and how much of it our own file can express. Pure.

A take-over replaces the whole file. ``global`` and the unnamed ``defaults`` have settings that no member
knows: user, chroot, log, TLS settings, limits, time-outs, error pages. These lines are carried over, as
settings of the template if it has them and unchanged otherwise; everything else is reported as lost, with the
reason. The file is read as one that stays its owner's (`lb.haproxy.config.user_config`), and the options that
protect requests are the same (`lb.haproxy.render.resilience_defaults`); but here ours count, not his.
"""

import re
from collections.abc import Mapping
from itertools import chain, pairwise

from msgspec import Struct

from lb.haproxy.config.parser import NOT_UTF_8, Line, Section
from lb.haproxy.config.user_config import UserConfig, has_conditions, is_socket
from lb.haproxy.render.renderer import MAX_CARRIED_LINES, is_duration, line_problem
from lb.haproxy.render.resilience_defaults import OPTIONS
from lb.policy.validation import is_clean

TEMPLATE_HINT = "write it into a template of your own: --template"
_SET_BY_US = "gossip-lb sets it"
_REPLACED_GLOBAL = ("server-state-file", "server-state-base")
_REFUSED_GLOBAL = {
    "close-spread-time": "a reload would close idle connections that clients are about to reuse",
    "daemon": "HAProxy stays in the foreground, or it would outlive its supervisor",
    "master-worker": "HAProxy is started with -W",
    "nbproc": "master-worker mode has one worker",
}
_OF_TEMPLATE = ("mode http", "load-server-state-from-file global", "option idle-close-on-response")
_SAME = frozenset((*_OF_TEMPLATE, *(line for option in OPTIONS for line in option.lines)))
"""Lines that the template has as well."""
_REPLACED_DEFAULTS = (
    *(option.words for option in OPTIONS if "srvtcpka" not in option.words),  # the owner may turn that off
    *(
        ("default-server",),
        ("balance",),
        ("load-server-state-from-file",),
        ("option", "idle-close-on-response"),
    ),
)
_REFERRING = (
    *(
        "default_backend",
        "use_backend",
        "errorfiles",
        "mailers",
        "peers",
        "resolvers",
        "table",
        "cache",
        "profile",
    ),
    *(
        "cache-use",
        "cache-store",
        "use-fcgi-app",
        "fcgi-app",
        "healthcheck",
        "httpclient.resolvers.id",
        "acme",
    ),
)
"""Words that are followed by the name of a section."""
_REFERENCE = re.compile(r"(?:ring@|backend@|\()([A-Za-z0-9_.:-]+)")
"""The name of a section within a word: `log ring@buffer`, `nbsrv(app)`."""
MAX_CARRIED_TEXT = 1024 * 1024
_TIMEOUTS = ("connect", "client", "server", "check", "http-request", "http-keep-alive")


SETTINGS = ("user", "group", "hard_stop_after", *(f"timeout_{name.replace('-', '_')}" for name in _TIMEOUTS))
"""Settings of the template that a take-over may set."""


class Carried(Struct, frozen=True, kw_only=True):
    """What a take-over kept: settings of the template, and lines of its first two sections."""

    settings: dict[str, str] = {}
    global_lines: tuple[str, ...] = ()
    defaults_lines: tuple[str, ...] = ()


class Loss(Struct, frozen=True):
    """A part of the old file that the new one will not have; `line` counts from 1, 0 for a section."""

    line: int
    what: str
    reason: str

    def __str__(self) -> str:
        """Return the loss in words."""
        where = f"line {self.line}: " if self.line else ""
        return f"{where}{self.what} ({self.reason})"


class Adoption(Struct, frozen=True):
    """A file that somebody else wrote, read for a take-over."""

    carried: Carried
    lost: tuple[Loss, ...]


def adopt(content: bytes, admin_socket: str) -> Adoption:
    """Sort the lines of `content` into those carried over and those lost.

    `admin_socket` is the path of our own socket: a ``stats socket`` there is replaced, any other one is kept.
    """
    settings: dict[str, str] = {}
    lines: dict[str, list[str]] = {"global": [], "defaults": []}
    lost: list[Loss] = []
    file = UserConfig(content)
    found, defaults = file.sections, file.http_defaults()
    dropped = {s.name: s for s in found if s.name and s.keyword not in ("global", "defaults")}
    for section in found:
        if section.keyword != "global" and section is not defaults:
            lost.append(Loss(0, _describe(section), TEMPLATE_HINT))
            continue
        if has_conditions(section):
            lost.append(Loss(0, _describe(section), "conditional blocks cannot be carried over"))
            continue
        for line in section.lines:
            text = " ".join(line.words)
            if text in _SAME:
                continue
            verdict = _judge(section.keyword, line, admin_socket) or _obstacle(line, dropped, lines)
            if isinstance(verdict, str) and verdict:
                lost.append(Loss(line.number, text, verdict))
            elif verdict:
                settings |= verdict
            elif len(lines[section.keyword]) == MAX_CARRIED_LINES:
                lost.append(Loss(line.number, text, f"more than {MAX_CARRIED_LINES} lines"))
            else:
                lines[section.keyword].append(text)
    carried = Carried(
        settings=settings,
        global_lines=tuple(lines["global"]),
        defaults_lines=tuple(lines["defaults"]),
    )
    return Adoption(carried, tuple(lost))


def _obstacle(line: Line, dropped: Mapping[str, Section], lines: Mapping[str, list[str]]) -> str:
    """Return why a line cannot be added unchanged to those carried so far, "" if it can."""
    if NOT_UTF_8 in line.text:
        return "it is not UTF-8: save the file as UTF-8"
    text = " ".join(line.words)
    if problem := line_problem(text):
        return problem
    if reference := _reference(line.words, dropped):
        return f"it needs {reference}, which is lost"
    length = sum(len(carried) for carried in chain(*lines.values())) + len(text)
    return f"more than {MAX_CARRIED_TEXT} characters in all" if length > MAX_CARRIED_TEXT else ""


def _reference(words: tuple[str, ...], dropped: Mapping[str, Section]) -> str:
    """Return the section among `dropped` to which a line refers, "" if there is none."""
    for before, word in pairwise(words):
        names = [word] if before in _REFERRING else _REFERENCE.findall(word)
        for name in names:
            if name.strip("\"'") in dropped:
                return str(dropped[name.strip("\"'")])
    return ""


def _describe(section: Section) -> str:
    count = len(section.lines)
    name = str(section) or "the lines above the first section"
    return f"{name}, {count} line{'' if count == 1 else 's'}"


def _judge(keyword: str, line: Line, admin_socket: str) -> Mapping[str, str] | str:
    """Return settings equivalent to the line, or why it is lost; empty if the line is kept unchanged."""
    if keyword != "global":
        return _judge_defaults(line.words)
    return _SET_BY_US if is_socket(line, admin_socket) else _judge_global(line.words)


def _judge_global(words: tuple[str, ...]) -> Mapping[str, str] | str:
    first, value = words[0], words[1] if len(words) > 1 else ""
    if first in ("user", "group") and is_clean(value):
        return {first: value}
    if first == "hard-stop-after" and is_duration(value):
        return {"hard_stop_after": value}
    if first in _REFUSED_GLOBAL:
        return _REFUSED_GLOBAL[first]
    if first in _REPLACED_GLOBAL or (first, value) == ("setenv", "LB_DIGEST"):
        return _SET_BY_US
    return {}


def _judge_defaults(words: tuple[str, ...]) -> Mapping[str, str] | str:
    first, value = words[0], words[1] if len(words) > 1 else ""
    if first == "mode":
        return "the template's proxies are HTTP"
    if first == "timeout" and value in _TIMEOUTS and len(words) == 3:
        duration = f"{words[2]}ms" if words[2].isdecimal() else words[2]
        if is_duration(duration):
            return {f"timeout_{value.replace('-', '_')}": duration}
    said = words[1:] if first == "no" else words
    if any(said[: len(ours)] == ours for ours in _REPLACED_DEFAULTS):
        return _SET_BY_US
    return {}
