"""Decides which settings of a hand-written haproxy.cfg survive a take-over. The module does no I/O.

A take-over replaces the whole file. The ``global`` section and the unnamed ``defaults`` section hold settings
that cannot be derived from the cluster: user, chroot, logging, TLS, limits, timeouts and error pages. These
lines are *carried over*: as template settings where the template has an equivalent, and verbatim otherwise.
Everything else is reported as lost, with a reason.

The file is parsed like a user-managed haproxy.cfg (`lb.haproxy.config.user_config`). Unlike in a user-managed
file, the options of `lb.haproxy.backend.tuning` override the operator's values.
"""

import re
from collections.abc import Mapping
from itertools import chain, pairwise

from msgspec import Struct

from gossip.text.phrases import counted
from lb.haproxy.backend.defaults import LINE_VALUES
from lb.haproxy.config.line_values import line_value
from lb.haproxy.config.parser import NOT_UTF_8, Line, Section
from lb.haproxy.config.user_config import UserConfig, has_conditions, is_socket
from lb.haproxy.render.render_config import STRICT_KEYWORD, STRICT_REASON, RenderConfig
from lb.haproxy.render.table_key import keys_of
from lb.haproxy.render.values import MAX_CARRIED_LINES, is_duration, line_problem
from lb.policy.validation import is_safe_name

TEMPLATE_HINT = "write it into a template of your own: --template"
_SET_BY_TEMPLATE = "gossip-lb sets it"
_REPLACED_GLOBAL = ("server-state-file", "server-state-base")
_REJECTED_GLOBAL = {
    "close-spread-time": "a reload would close idle connections that clients are about to reuse",
    "daemon": "HAProxy stays in the foreground, or it would outlive its supervisor",
    "master-worker": "HAProxy is started with -W",
    STRICT_KEYWORD: STRICT_REASON,
    "nbproc": "master-worker mode has one worker",
}
_TEMPLATE_LINES = ("mode http", "load-server-state-from-file global", "option idle-close-on-response")
_REDUNDANT = LINE_VALUES | {line_value(line.split()) for line in _TEMPLATE_LINES}
"""The values of the lines that the template already contains."""
_REPLACED_DEFAULTS = (
    ("retries",),
    ("option", "redispatch"),
    ("retry-on",),
    ("default-server",),
    ("balance",),
    ("load-server-state-from-file",),
    ("option", "idle-close-on-response"),
)
"""Keepalive is not listed, because the operator may turn it off."""
_REFERENCE_KEYWORDS = (
    "default_backend",
    "use_backend",
    "errorfiles",
    "mailers",
    "peers",
    "resolvers",
    "table",
    "cache",
    "profile",
    "cache-use",
    "cache-store",
    "use-fcgi-app",
    "fcgi-app",
    "healthcheck",
    "httpclient.resolvers.id",
    "acme",
)
"""Keywords that are followed by the name of a section."""
_REFERENCE = re.compile(r"(?:ring@|backend@|\()([A-Za-z0-9_.:-]+)")
"""Matches a section name inside a token, as in `log ring@buffer` or `nbsrv(app)`."""
MAX_CARRIED_TEXT = 1024 * 1024
SETTINGS = {
    name: name.replace("_", "-").replace("timeout-", "timeout ")
    for name, key in keys_of(RenderConfig).items()
    if key.is_imported
}
"""The settings of the template that a take-over may set, each with the start of its line."""


class Carried(Struct, frozen=True, kw_only=True):
    """What a take-over carries over: template settings, and lines for ``global`` and ``defaults``."""

    settings: dict[str, str] = {}
    global_lines: tuple[str, ...] = ()
    defaults_lines: tuple[str, ...] = ()


class Loss(Struct, frozen=True):
    """A part of the old file that the new file will lack. `line` starts at 1, and is 0 for a section."""

    line: int
    what: str
    reason: str

    def __str__(self) -> str:
        """Describe the loss for the operator."""
        where = f"line {self.line}: " if self.line else ""
        return f"{where}{self.what} ({self.reason})"


class ImportResult(Struct, frozen=True):
    """The result of importing a hand-written file: what is carried over, and what is lost."""

    carried: Carried
    lost: tuple[Loss, ...]


def import_settings(content: bytes, admin_socket: str) -> ImportResult:
    """Split the lines of `content` into those that are carried over and those that are lost.

    `admin_socket` is the path of gossip-lb's Runtime API socket. A ``stats socket`` line with that path is
    replaced. Other ``stats socket`` lines are kept.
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
            text = line.directive
            if line_value(line.words) in _REDUNDANT:
                continue
            result = _classify(section.keyword, line, admin_socket) or _blocked_reason(line, dropped, lines)
            if isinstance(result, str) and result:
                lost.append(Loss(line.number, text, result))
            elif result:
                settings |= result
            elif len(lines[section.keyword]) == MAX_CARRIED_LINES:
                lost.append(Loss(line.number, text, f"more than {MAX_CARRIED_LINES} lines"))
            else:
                lines[section.keyword].append(text)
    carried = Carried(
        settings=settings,
        global_lines=tuple(lines["global"]),
        defaults_lines=tuple(lines["defaults"]),
    )
    return ImportResult(carried, tuple(lost))


def _blocked_reason(line: Line, dropped: Mapping[str, Section], lines: Mapping[str, list[str]]) -> str:
    """Return why `line` cannot be added verbatim to the carried `lines`, or "" if it can."""
    if NOT_UTF_8 in line.text:
        return "it is not UTF-8: save the file as UTF-8"
    text = line.directive
    if problem := line_problem(text):
        return problem
    if reference := _reference(line.words, dropped):
        return f"it needs {reference}, which is lost"
    length = sum(len(carried) for carried in chain(*lines.values())) + len(text)
    return f"more than {MAX_CARRIED_TEXT} characters in all" if length > MAX_CARRIED_TEXT else ""


def _reference(words: tuple[str, ...], dropped: Mapping[str, Section]) -> str:
    """Return the section in `dropped` that a line refers to, or "" if there is none."""
    for before, word in pairwise(words):
        names = [word] if before in _REFERENCE_KEYWORDS else _REFERENCE.findall(word)
        for name in names:
            if name.strip("\"'") in dropped:
                return str(dropped[name.strip("\"'")])
    return ""


def _describe(section: Section) -> str:
    name = str(section) or "the lines above the first section"
    return f"{name}, {counted(len(section.lines), 'line')}"


def _classify(keyword: str, line: Line, admin_socket: str) -> Mapping[str, str] | str:
    """Return the template settings that replace `line`, or why it is lost, or {} to keep it verbatim."""
    if keyword != "global":
        return _classify_defaults(line.words)
    return _SET_BY_TEMPLATE if is_socket(line, admin_socket) else _classify_global(line.words)


def _classify_global(words: tuple[str, ...]) -> Mapping[str, str] | str:
    first, value = words[0], words[1] if len(words) > 1 else ""
    if first in ("user", "group") and is_safe_name(value):
        return {first: value}
    if first == "hard-stop-after" and is_duration(value):
        return {"hard_stop_after": value}
    if first in _REJECTED_GLOBAL:
        return _REJECTED_GLOBAL[first]
    if first in _REPLACED_GLOBAL or (first, value) == ("setenv", "LB_DIGEST"):
        return _SET_BY_TEMPLATE
    return {}


def _classify_defaults(words: tuple[str, ...]) -> Mapping[str, str] | str:
    first, value = words[0], words[1] if len(words) > 1 else ""
    if first == "mode":
        return "the template's proxies are HTTP"
    if first == "timeout" and f"timeout {value}" in SETTINGS.values() and len(words) == 3:
        duration = f"{words[2]}ms" if words[2].isdecimal() else words[2]
        if is_duration(duration):
            return {f"timeout_{value.replace('-', '_')}": duration}
    tokens = words[1:] if first == "no" else words
    if any(tokens[: len(prefix)] == prefix for prefix in _REPLACED_DEFAULTS):
        return _SET_BY_TEMPLATE
    return {}
