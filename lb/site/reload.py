"""Decides which settings a running load balancer uses after a reload. This module does no I/O."""

import json
from collections.abc import Iterable

from msgspec.structs import replace

from gossip.agent.tasks.reload import changed_keys
from gossip.errors import ConfigError
from gossip.settings.setting import Implied, live_settings
from lb.haproxy.render.routes import ALL
from lb.policy.members import MemberState
from lb.settings.config import LbConfig

LIVE_SETTINGS = live_settings(LbConfig)
"""Settings that a reload changes in a running load balancer; all others need a restart."""
_ROUTING = ("routes", "backends")
_SERVER_CHOICE = ("role", "role_tag", "port_tag", "default_port", "backend_tag", "allowed_networks")


def reloaded_settings(running: LbConfig, fresh: LbConfig) -> LbConfig:
    """Return `fresh`, but with the `running` values of the settings that need a restart.

    Raises:
        ConfigError: the new routes would lead to servers that the old settings have chosen.
    """
    changed = changed_keys(running, fresh)
    routing, choice = ([key for key in keys if key in changed] for keys in (_ROUTING, _SERVER_CHOICE))
    if routing and choice:
        raise ConfigError(
            f"{routing[0]} and {choice[0]} must change together, and {choice[0]} needs a restart: "
            "restart gossip-lb"
        )
    return replace(running, **{key: getattr(fresh, key) for key in LIVE_SETTINGS})


def check_members_stay(running: LbConfig, fresh: LbConfig, members: Iterable[MemberState]) -> None:
    """Verify that a new route takes no members from another route, merely because its backend sorts first.

    Raises:
        ConfigError: the members that name no backend would leave a backend that is still in use.
    """
    old, new = running.backends[0], fresh.backends[0]
    is_chosen = not isinstance(fresh.backends, Implied) or ALL in fresh.routes
    if is_chosen or old == new or old not in fresh.backends:
        return
    by_role = (each for member in members if member.role_service for each in member.registrations)
    if not fresh.backend_tag and any(each.backend == old for each in by_role):
        order = json.dumps([*dict.fromkeys((old, *fresh.backends))])
        raise ConfigError(
            f"the members that name no backend would move from {old} to {new}: set backends = {order}"
        )
