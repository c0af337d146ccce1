"""The `gossip-lb` command line. `lb.cli.program` defines the commands."""

from typing import TYPE_CHECKING

from gossip._lazy import forward

if TYPE_CHECKING:
    from lb.cli.program import cli, main, run

__all__ = ["cli", "main", "run"]

__getattr__ = forward(__name__, dict.fromkeys(__all__, "lb.cli.program"))
