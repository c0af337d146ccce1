"""Decides the retries, check timing and keepalive that keep requests from failing when a server stops.

An option that the operator has set keeps its value, even if the default would lose fewer requests. Options
that act together are added together or not at all, because one of them could change the meaning of the
operator's: ``fastinter 50ms`` turns ``inter 3s fall 3`` from 6 s of tolerance into 0.1 s.
"""

from collections.abc import Iterator

from msgspec import Struct

from lb.haproxy.backend import defaults, modes
from lb.haproxy.backend.choices import OBSERVE_KEYWORDS, Choices
from lb.haproxy.backend.defaults import Options, Redispatch
from lb.haproxy.backend.modes import Mode
from lb.haproxy.config.proxy import seconds_of
from lb.policy.traffic.inputs import Affinity

UNOBSERVED = {"observe": "none"}
"""For a backend with affinity. Each connect timeout would fail the running check before its time."""
RESTART_CHECKS = {"fastinter": "800ms", "fall": "4"}
RESTART_RETRIES = 4
"""For `sticky_cookie`. A server that refuses connections stays UP for 2.4 s, and requests try for 3 s."""
MARK_DOWN = {"observe": "layer4", "error-limit": "1", "on-error": "mark-down"}
"""For a backend whose requests wait. A retry reaches the waiting listener only once all servers are DOWN."""
STICKY_CONNECT_TIMEOUT = "12s"
"""For affinity with `MARK_DOWN`, where the first connect timeout moves all clients of a server."""


class Settings(Struct, frozen=True, kw_only=True):
    """The settings of gossip-lb that affect the `Tuning` of one backend."""

    retry_non_idempotent: bool
    waits: bool  # `wait_for_server` is on
    wait_replaces_retries: bool  # see `lb.haproxy.backend.waiting.plan.Waiting`
    has_sticky_cookie: bool
    has_page_cookie: bool
    check_interval: str | None  # None unless the operator has set it
    default_connect_timeout: str | None  # None if the operator has set `timeout_connect`


class Tuning(Struct, frozen=True, kw_only=True):
    """What gossip-lb adds to a backend. An empty field leaves the operator's or the template's value."""

    retries: int | None = None
    redispatch: Redispatch | None = None
    retry_on: str = ""
    guards_retries: bool = False  # keeps a request such as a POST from being sent twice
    keepalive: tuple[str, ...] = ()  # whole lines
    timeouts: Options = {}
    checks: tuple[Options, ...] = ()  # server options; later ones override earlier ones
    tolerance: Options = {}  # the last server options, which override `checks`
    marks_down: bool = False  # `tolerance` includes `MARK_DOWN`


def decide(choices: Choices, settings: Settings, mode: Mode) -> Tuning:
    """Return what to add to a backend in which the operator has made these `choices`."""
    adds_defaults = mode in modes.ADDS_DEFAULTS
    adds_retry_on = adds_defaults and choices.is_http and not choices.has_retry_on
    marks_down = _marks_down(choices, settings, mode)
    outlasts_restart = _outlasts_restart(choices, settings, mode)
    return Tuning(
        retries=_retries(choices, mode, outlasts_restart),
        redispatch=_redispatch(choices, settings, mode, marks_down),
        retry_on=defaults.RETRY_ON if adds_retry_on else "",
        guards_retries=adds_defaults and choices.may_resend and not settings.retry_non_idempotent,
        keepalive=_keepalive(choices, mode),
        timeouts=_sticky_timeouts(choices, settings, mode) if marks_down else {},
        checks=tuple(_checks(choices, mode, marks_down, outlasts_restart)),
        tolerance=_tolerance(choices, settings, mode) | (MARK_DOWN if marks_down else {}),
        marks_down=marks_down,
    )


def _marks_down(choices: Choices, settings: Settings, mode: Mode) -> bool:
    """Return whether one failed connection marks a server DOWN, so that a retry can wait for a server."""
    if mode in modes.RESPECTS_NO_CHECK and not choices.is_checked:
        return False
    if not settings.waits and _returns_slowly(choices, settings):
        return False
    if not settings.waits and choices.takes_sni_from_request:
        return False  # a request for an unknown host fails its handshake with every server
    when_down = (*OBSERVE_KEYWORDS, "on-marked-down", "inter", "downinter", "fall", "rise")
    return settings.wait_replaces_retries and choices.server_keywords.isdisjoint(when_down)


def _returns_slowly(choices: Choices, settings: Settings) -> bool:
    """Return whether a server that has been DOWN for a moment takes long to get its requests back."""
    usual = seconds_of(defaults.CHECK_INTERVAL) or 0.0
    interval = seconds_of(settings.check_interval or "") or usual
    return interval > usual or "slowstart" in choices.server_keywords


def _outlasts_restart(choices: Choices, settings: Settings, mode: Mode) -> bool:
    """Return whether a server stays UP during a short restart. Waiting needs the opposite: `MARK_DOWN`."""
    has_cookie = mode in modes.HAS_TEMPLATE_SETTINGS and settings.has_sticky_cookie
    return has_cookie and not settings.waits and not choices.has_check_timing


def _retries(choices: Choices, mode: Mode, outlasts_restart: bool) -> int | None:
    if choices.has_retries:
        return None
    if outlasts_restart:
        return RESTART_RETRIES
    return defaults.RETRIES if mode in modes.ADDS_DEFAULTS else None


def _redispatch(choices: Choices, settings: Settings, mode: Mode, marks_down: bool) -> Redispatch | None:
    """Return the value to add. It causes no retry by itself, so it also suits an operator's ``retries 0``."""
    if choices.has_redispatch:
        return None
    if choices.pins_requests:
        return None if mode in modes.ADDS_DEFAULTS else Redispatch.NEVER
    if choices.affinity is not Affinity.NONE:
        return Redispatch.LAST_RETRY
    # A healthy server may close a connection just as HAProxy reuses it, and only that server has the files of
    # its page. Without `marks_down`, a file would wait for several connect timeouts of a vanished server. The
    # operator's ``retry-on`` may include errors or timeouts, which the same server would repeat.
    has_page_cookie = mode in modes.HAS_TEMPLATE_SETTINGS and settings.has_page_cookie
    if has_page_cookie and marks_down and not choices.has_retry_on:
        return Redispatch.LAST_RETRY
    return defaults.REDISPATCH if mode in modes.ADDS_DEFAULTS else None


def _keepalive(choices: Choices, mode: Mode) -> tuple[str, ...]:
    """Return the lines that complete the operator's TCP keepalive, or that cancel the inherited keepalive."""
    if not choices.is_http or choices.keepalive_option is False:
        return ()
    missing = {
        key: value for key, value in defaults.KEEPALIVE.items() if key not in choices.keepalive_keywords
    }
    if mode in modes.ADDS_DEFAULTS:
        # A tunnel is a WebSocket, which cannot be retried. Keepalive would override the operator's limit.
        if not choices.suits_keepalive or "tunnel" in choices.timeouts:
            return ()
        option = () if choices.keepalive_option else ("option srvtcpka",)
        return (*option, *defaults.option_words(missing))
    if choices.suits_keepalive:
        return ()
    if choices.keepalive_option:
        return tuple(f"{keyword} 0" for keyword in missing)  # 0 selects the kernel's value
    return ("no option srvtcpka",)


def _sticky_timeouts(choices: Choices, settings: Settings, mode: Mode) -> Options:
    if mode not in modes.LENGTHENS_CONNECT_TIMEOUT or choices.affinity is Affinity.NONE:
        return {}
    default = settings.default_connect_timeout
    if default is None or "connect" in choices.timeouts:
        return {}
    # These timeouts would otherwise follow the connect timeout.
    followers = {name: default for name in ("queue", "tarpit") if name not in choices.timeouts}
    return {"connect": STICKY_CONNECT_TIMEOUT} | followers


def _checks(choices: Choices, mode: Mode, marks_down: bool, outlasts_restart: bool) -> Iterator[Options]:
    has_affinity = choices.affinity is not Affinity.NONE
    if mode in modes.ADDS_DEFAULTS:
        if choices.is_checked and not choices.has_check_timing:
            yield (
                {"inter": defaults.CHECK_INTERVAL}
                | defaults.FAST_CHECKS
                | (UNOBSERVED if has_affinity else {})
            )
    elif has_affinity and not marks_down and choices.server_keywords.isdisjoint(OBSERVE_KEYWORDS):
        yield UNOBSERVED
    if outlasts_restart:
        yield RESTART_CHECKS


def _tolerance(choices: Choices, settings: Settings, mode: Mode) -> dict[str, str]:
    """Return the options that keep the inherited `FAST_CHECKS` from changing what the operator has chosen."""
    if mode in modes.ADDS_DEFAULTS:
        return {}
    chosen, interval = choices.server_options, settings.check_interval
    options = {} if interval is None else {"downinter": interval}
    if not chosen.keys().isdisjoint(("inter", "fall", "rise")):
        inter = chosen.get("inter", interval or defaults.CHECK_INTERVAL)
        # These are HAProxy's defaults.
        options = {"fastinter": inter, "downinter": inter, "fall": "3", "rise": "2", "observe": "none"}
    if not OBSERVE_KEYWORDS.isdisjoint(chosen):  # the operator expects failed requests to mark a server DOWN
        options |= {"observe": "layer4", "error-limit": "3", "on-error": "mark-down"}
    return {key: value for key, value in options.items() if key not in chosen}
