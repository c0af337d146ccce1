"""The former location of `gossip.agent.node.driver`, kept for programs that import it from here."""

from gossip.agent.node.driver import Driver, Observer

__all__ = ["Driver", "Observer"]
