"""The table of differences between a generated and a user-managed backend.

Each row names a behaviour, the modes that have it, and the reason. A difference with NO GOOD REASON remains
because removing it would change haproxy.cfg, and so reload HAProxy at an upgrade.
"""

from enum import Enum, auto


class Mode(Enum):
    """Who writes haproxy.cfg."""

    GENERATED = auto()  # a template; the operator's lines are the settings `lines` and `defaults_lines`
    USER_MANAGED = auto()  # the operator; gossip-lb inserts managed blocks


ADDS_DEFAULTS = {Mode.USER_MANAGED}
"""The backend gets each default of `tuning` that suits the operator's lines.

A generated backend instead inherits all defaults from the template, where operators can edit them. Its own
lines override only the options that they name. So the modes differ for these lines:

    operator's line                      generated       user-managed       reason
    timeout check                        FAST_CHECKS     HAProxy's timing   the template always has this line
    timeout tunnel                       keepalive       no keepalive       the template always has this line
    check timing on a server line        FAST_CHECKS     HAProxy's timing   NO GOOD REASON
    retries 0, or any ban on failover    keepalive       no keepalive       NO GOOD REASON
    option tcpka, or one srvtcpka-*      keepalive       only that line     NO GOOD REASON
"""
COMPLETES_CHECK_OPTIONS = {Mode.GENERATED}
"""If the operator sets some check options, others are added to cancel the inherited `FAST_CHECKS`.

A user-managed backend does not get `FAST_CHECKS` in that case, so HAProxy's defaults apply. NO GOOD REASON:
a generated backend keeps ``rise 1``, whereas HAProxy has ``rise 2``.
"""
RESPECTS_PERSIST = {Mode.USER_MANAGED}
"""``option persist`` and ``force-persist`` turn redispatch off. NO GOOD REASON why only in this mode."""
RESPECTS_NO_CHECK = {Mode.USER_MANAGED}
"""``default-server no-check`` or ``track`` turns checks off. A template's server lines always say "check"."""
LENGTHENS_CONNECT_TIMEOUT = {Mode.GENERATED}
"""A sticky backend that waits gets a longer timeout. A user-managed file has the operator's own timeouts."""
HAS_TEMPLATE_SETTINGS = {Mode.GENERATED}
"""`sticky_cookie`, `page_cookie` and `health_check_interval` apply. Otherwise, operators write such lines."""
