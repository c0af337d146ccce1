"""Assigns roles in a scenario that has no load balancer: one host balances, and some hosts are servers.

The roles are derived from the scenario's seed with a separate random generator. A scenario that already has a
load balancer is left unchanged.
"""

from collections.abc import Mapping
from enum import StrEnum
from random import Random

from msgspec.structs import replace

from gossip.drain.protocol import TAG
from gossip.errors import ConfigError
from gossip.sim.actions import AnyAction, SetTags
from gossip.sim.scenario import Scenario

BALANCER = {"role": "lb"}
BACKEND = {"role": "backend", "port": "8000"}
POOL, POOLS = "pool", ("web", "api")
"""The tag that names a server's backend, and the backends. A server without the tag is in the first one."""
CONTAINER_POOLS = ("shop", "admin")
"""Backends whose servers are containers (see `lb.sim.actions`)."""
UNLABELLED = "unlabelled"
"""The service of an application that no agent advertises."""
OUTLIVES = {"outlives": "agent"}
"""The tag of a host whose server keeps running when its agent stops, as with a sidecar agent."""
CONTAINER_HOST = {"role": "containers"} | OUTLIVES
"""The tags of a host whose agent advertises containers."""
WAIT_FOR_SERVER = "wait_for_server"
"""The tag of a load balancer whose requests wait for a server, in all backends. Its value is a duration."""
COOKIE = "cookie"
"""The tag of a load balancer that selects the `Cookie` of all backends."""
PROBES = "probes"
"""The tag of a load balancer that probes the members of failing servers, as a real one does."""
SHUTDOWN_SESSIONS = "shutdown_sessions"
"""The tag of a load balancer that must assume that maintenance aborts a server's requests."""
OUTLIVE_PROBABILITY = 0.3
"""The probability that a server gets the `OUTLIVES` tag."""
MAX_SERVER_HOSTS = 8
KEEP_ROLE_PROBABILITY = 0.5
"""The probability that a server keeps its role when the scenario sets new tags. Otherwise it is withdrawn."""


class Cookie(StrEnum):
    """The cookie that ties clients to a server. The values appear in scenario files."""

    NONE = "none"
    STICKY = "sticky"  # as with ``sticky_cookie``
    PAGE = "page"  # as with ``page_cookie``


def cookie_of(tags: Mapping[str, str]) -> Cookie:
    """Return the cookie of a load balancer with `tags`. Raise `ConfigError` if its tag is invalid."""
    value = tags.get(COOKIE, Cookie.STICKY if TAG in tags else Cookie.NONE)
    if value not in list(Cookie):
        raise ConfigError(f"the tag {COOKIE} is {value!r}: use one of {', '.join(Cookie)}")
    return Cookie(value)


def cast(scenario: Scenario) -> Scenario:
    """Return `scenario` with tags that make one host a load balancer and some hosts servers."""
    balancers = list(filter(is_balancer, scenario.starting_tags().values()))
    for each in balancers:
        cookie_of(each)  # rejects a mistake before the run
    if balancers or scenario.nodes < 2:
        return scenario
    rng = Random(f"cast/{scenario.seed}")
    names = list(scenario.names)
    balancer = names.pop(rng.randrange(len(names)))
    backends = rng.sample(names, rng.randint(1, min(MAX_SERVER_HOSTS, len(names))))
    roles = {balancer: BALANCER} | {
        name: BACKEND | (OUTLIVES if rng.random() < OUTLIVE_PROBABILITY else {}) for name in sorted(backends)
    }
    acts = tuple(_maybe_keep_role(action, roles, rng) for action in scenario.acts)
    tags = scenario.tags | {name: scenario.tags.get(name, {}) | role for name, role in roles.items()}
    return replace(scenario, tags=tags, acts=acts)


def is_balancer(tags: dict[str, str]) -> bool:
    """Return whether a host that starts with `tags` runs a load balancer."""
    return tags.get("role") == BALANCER["role"]


def is_container_host(tags: Mapping[str, str]) -> bool:
    """Return whether the agent of a host with `tags` advertises containers."""
    return tags.get("role") == CONTAINER_HOST["role"]


def outlives(tags: Mapping[str, str]) -> bool:
    """Return whether the server of a host with `tags` keeps running when its agent stops."""
    return tags.get("outlives") == OUTLIVES["outlives"]


def _maybe_keep_role(action: AnyAction, roles: dict[str, dict[str, str]], rng: Random) -> AnyAction:
    if isinstance(action, SetTags) and action.node in roles and rng.random() < KEEP_ROLE_PROBABILITY:
        return replace(action, tags=action.tags | roles[action.node])
    return action
