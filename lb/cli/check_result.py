"""The result of one check of ``gossip-lb check``."""

from msgspec import Struct


class CheckResult(Struct, frozen=True):
    """The result of one check.

    `problem` is empty if the check passed. `notes` are printed in either case. `is_warning` marks a setup
    that works but is probably not what the operator intended.
    """

    what: str
    problem: str = ""
    notes: tuple[str, ...] = ()
    is_warning: bool = False
