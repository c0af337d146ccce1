"""Defines a fuzz target: a parser, the exceptions with which it may reject input, and its seed inputs."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

TARGETS: dict[str, "Target"] = {}
"""All targets by name. The modules `core`, `agent` and `balancer` register them."""


@dataclass(frozen=True)
class Target:
    """A function that parses bytes, with its expected exceptions and its seed inputs."""

    read: Callable[[bytes], object]
    refusals: tuple[type[Exception], ...]
    seeds: Callable[[], Sequence[bytes]]


def target(
    *refusals: type[Exception], seeds: Callable[[], Sequence[bytes]]
) -> Callable[[Callable[[bytes], object]], Callable[[bytes], object]]:
    """Return a decorator that registers a function as a fuzz target under the function's name."""

    def register(read: Callable[[bytes], object]) -> Callable[[bytes], object]:
        TARGETS[read.__name__] = Target(read, refusals, seeds)
        return read

    return register
