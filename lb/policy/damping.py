"""Deprecated flap damping settings. There is no flap damping: a server that returns is added at once."""

from msgspec import Struct


class FlapConfig(Struct, frozen=True, kw_only=True):
    """Deprecated. Accepted for compatibility, and has no effect."""

    threshold: float = 0.5
    halflife: float = 60.0
    longest_wait: float = 300.0
    shown_from: float = 3.0
    return_window: float = 60.0
