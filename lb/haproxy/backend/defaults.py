"""The default retries, check timing and keepalive of a backend. This is the only place with their values.

A user-managed backend gets them in its managed block. A generated backend inherits them from the template,
which shows them as plain lines that operators can edit. So if a default changes here, a copy of the template
that still has the old value counts as edited, and `tuning` no longer adjusts that option.
"""

from collections.abc import Mapping
from enum import IntEnum

from lb.haproxy.config.line_values import line_value

Options = Mapping[str, str]
"""HAProxy's keywords, each with its value."""


class Redispatch(IntEnum):
    """When a retry goes to another server. The values are those of ``option redispatch``."""

    NEVER = 0
    EVERY_RETRY = 1
    LAST_RETRY = -1
    """Or once the server is DOWN. With round robin, HAProxy still moves non-sticky clients at each retry.

    With only two servers, ``leastconn`` or `wait_for_server`, they can wait as long as sticky clients.
    """


RETRIES = 3
REDISPATCH = Redispatch.EVERY_RETRY
RETRY_ON = "conn-failure empty-response"
IDEMPOTENT = "method GET HEAD OPTIONS PUT DELETE TRACE"
"""The ACL for the requests that may be repeated after a server has received them."""
KEEPALIVE = {"srvtcpka-idle": "1s", "srvtcpka-intvl": "1s", "srvtcpka-cnt": "19"}
"""Closes a connection after 20 s of silence, so that HAProxy can retry its request on another server."""
CHECK_INTERVAL = "2s"
FAST_CHECKS = {
    "fastinter": "50ms",
    "downinter": "500ms",
    "fall": "5",
    "rise": "1",
    "observe": "layer4",
    "error-limit": "1",
    "on-error": "fastinter",
}
"""A check waits for `CHECK_INTERVAL`, so a silent server stays UP for 10 s, as with HAProxy's own defaults.
A server that rejects checks is DOWN 0.2 s after the first check, which a request's failed connection starts.
"""


def option_words(options: Options) -> list[str]:
    """Return each keyword of `options` followed by its value."""
    return [f"{keyword} {value}" for keyword, value in options.items()]


KEEPALIVE_LINES = ("option srvtcpka", *option_words(KEEPALIVE))
_LINES = (f"retries {RETRIES}", f"option redispatch {REDISPATCH}", f"retry-on {RETRY_ON}", *KEEPALIVE_LINES)
LINE_VALUES = frozenset(line_value(line.split()) for line in _LINES)
"""The `line_value` of each default that has a line of its own."""
