"""The table of differences between a generated and a user-managed backend.

Each row names a behaviour, the modes that have it, and the reason.
"""

from enum import Enum, auto


class Mode(Enum):
    """Who writes haproxy.cfg."""

    GENERATED = auto()  # a template; the operator's lines are the settings `lines` and `defaults_lines`
    USER_MANAGED = auto()  # the operator; gossip-lb inserts managed blocks


ADDS_DEFAULTS = {Mode.USER_MANAGED}
"""The backend gets each of the `defaults` that suits the operator's lines.

A generated backend instead inherits all defaults from the template, where operators can edit them. It gets
lines that cancel the defaults that do not suit. The results differ only for these lines:

    operator's line                 generated     user-managed       reason
    timeout check                   FAST_CHECKS   HAProxy's timing   the template always has this line
    timeout tunnel                  keepalive     no keepalive       the template always has this line
    a default-server option other   FAST_CHECKS   HAProxy's timing   it adjusts the template's line, which
    than inter, fall and rise                                        shows the other options
    timing on a server line         FAST_CHECKS   HAProxy's timing   members replace a file's server lines,
                                                                     but a setting only adds a spare server
"""
RESPECTS_NO_CHECK = {Mode.USER_MANAGED}
"""``default-server no-check`` or ``track`` turns checks off. A template's server lines always say "check"."""
LENGTHENS_CONNECT_TIMEOUT = {Mode.GENERATED}
"""A sticky backend that waits gets a longer timeout. A user-managed file has the operator's own timeouts."""
HAS_TEMPLATE_SETTINGS = {Mode.GENERATED}
"""`sticky_cookie`, `page_cookie` and `health_check_interval` apply. Otherwise, operators write such lines."""
