"""The former location of `gossip.agent.config.load_config`, kept for programs that import it from here."""

from gossip.agent.config.sources import load_config

__all__ = ["load_config"]
