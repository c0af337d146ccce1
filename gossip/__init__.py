"""A Serf-compatible membership agent that implements SWIM with the Lifeguard extensions.

The names exported here are the public API. All other modules may change between releases.

`open_agent` runs an agent inside a Trio program. `SerfNode` is the protocol without sockets or clocks, for
programs that have their own event loop. `docs/reference/python.md` has examples of both.
"""

from typing import TYPE_CHECKING

from gossip._lazy import forward, listing

if TYPE_CHECKING:
    from gossip.agent.agent import Agent
    from gossip.agent.config.settings import AgentConfig
    from gossip.agent.config.sources import load_config
    from gossip.agent.service import open_agent
    from gossip.errors import ConfigError, GossipError, StartError
    from gossip.serf.config import SerfConfig
    from gossip.serf.effects import MemberFailed, MemberJoined, MemberLeft, MemberUpdated, UserEventReceived
    from gossip.serf.members import MemberStatus, SerfMember
    from gossip.serf.node import LocalMember, SerfNode
    from gossip.version import __version__

__all__ = [
    "Agent",
    "AgentConfig",
    "ConfigError",
    "GossipError",
    "LocalMember",
    "MemberFailed",
    "MemberJoined",
    "MemberLeft",
    "MemberStatus",
    "MemberUpdated",
    "SerfConfig",
    "SerfMember",
    "SerfNode",
    "StartError",
    "UserEventReceived",
    "__version__",
    "load_config",
    "open_agent",
]

__dir__ = listing(globals(), __all__)
__getattr__ = forward(
    __name__,
    {
        "Agent": "gossip.agent.agent",
        "AgentConfig": "gossip.agent.config.settings",
        "load_config": "gossip.agent.config.sources",
        "open_agent": "gossip.agent.service",
        "__version__": "gossip.version",
    }
    | dict.fromkeys(("ConfigError", "GossipError", "StartError"), "gossip.errors")
    | dict.fromkeys(("LocalMember", "SerfNode"), "gossip.serf.node")
    | dict.fromkeys(("MemberStatus", "SerfMember"), "gossip.serf.members")
    | {"SerfConfig": "gossip.serf.config"}
    | dict.fromkeys(
        ("MemberFailed", "MemberJoined", "MemberLeft", "MemberUpdated", "UserEventReceived"),
        "gossip.serf.effects",
    ),
)
