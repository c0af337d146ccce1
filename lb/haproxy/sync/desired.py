"""What HAProxy should run."""

from msgspec import Struct


class DesiredConfig(Struct, frozen=True):
    """A file that HAProxy should run, and the reason."""

    content: bytes
    reason: str
    settled_in: float = 0.0
