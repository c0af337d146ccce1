"""The former location of `gossip.errors.StartError`, kept for programs that import it from here."""

from gossip.errors import StartError

__all__ = ["StartError"]
