"""A Serf-compatible membership agent that implements SWIM with the Lifeguard extensions.

The names exported here are the public API. All other modules may change between releases.

`AgentClient` talks to an agent that runs next to the program. `open_agent` runs an agent inside a Trio
program, and `open_asyncio_agent` inside an asyncio program. `SerfNode` is the protocol without sockets or
clocks. `docs/reference/python.md` has examples.
"""

from gossip._lazy import forward, listing

TYPE_CHECKING = False  # importing `typing` would delay the application of `gossip run`
if TYPE_CHECKING:
    from gossip.agent.agent import Agent
    from gossip.agent.asyncio_agent import AsyncioAgent, open_asyncio_agent
    from gossip.agent.config.settings import AgentConfig
    from gossip.agent.config.sources import load_config
    from gossip.agent.service import open_agent
    from gossip.errors import ConfigError, GossipError, JoinError, StartError
    from gossip.ipc.agent_client import AgentClient
    from gossip.ipc.client import AgentUnreachableError, CommandRefusedError
    from gossip.public_values import Event
    from gossip.serf.config import SerfConfig
    from gossip.serf.effects import (
        MemberFailed,
        MemberJoined,
        MemberLeft,
        MemberReaped,
        MemberUpdated,
        UserEventReceived,
    )
    from gossip.serf.members import MemberStatus, SerfMember
    from gossip.serf.node import LocalMember, SerfNode
    from gossip.version import __version__

__all__ = [
    "Agent",
    "AgentClient",
    "AgentConfig",
    "AgentUnreachableError",
    "AsyncioAgent",
    "CommandRefusedError",
    "ConfigError",
    "Event",
    "GossipError",
    "JoinError",
    "LocalMember",
    "MemberFailed",
    "MemberJoined",
    "MemberLeft",
    "MemberReaped",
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
    "open_asyncio_agent",
]

__dir__ = listing(globals(), __all__)
__getattr__ = forward(
    __name__,
    {
        "Agent": "gossip.agent.agent",
        "AgentClient": "gossip.ipc.agent_client",
        "AgentConfig": "gossip.agent.config.settings",
        "Event": "gossip.public_values",
        "load_config": "gossip.agent.config.sources",
        "open_agent": "gossip.agent.service",
        "__version__": "gossip.version",
    }
    | dict.fromkeys(("AsyncioAgent", "open_asyncio_agent"), "gossip.agent.asyncio_agent")
    | dict.fromkeys(("AgentUnreachableError", "CommandRefusedError"), "gossip.ipc.client")
    | dict.fromkeys(("ConfigError", "GossipError", "JoinError", "StartError"), "gossip.errors")
    | dict.fromkeys(("LocalMember", "SerfNode"), "gossip.serf.node")
    | dict.fromkeys(("MemberStatus", "SerfMember"), "gossip.serf.members")
    | {"SerfConfig": "gossip.serf.config"}
    | dict.fromkeys(
        ("MemberFailed", "MemberJoined", "MemberLeft", "MemberReaped", "MemberUpdated", "UserEventReceived"),
        "gossip.serf.effects",
    ),
)
