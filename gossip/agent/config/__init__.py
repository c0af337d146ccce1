"""The agent's settings: their declarations, the sources they are read from, and checks of their values."""

from typing import TYPE_CHECKING

from gossip._lazy import forward

if TYPE_CHECKING:
    from gossip.agent.config.settings import AgentConfig
    from gossip.agent.config.sources import load_config

__all__ = ["AgentConfig", "load_config"]

__getattr__ = forward(
    __name__,
    {"AgentConfig": "gossip.agent.config.settings", "load_config": "gossip.agent.config.sources"},
)
