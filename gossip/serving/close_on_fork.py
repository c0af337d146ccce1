"""Keeps an agent's sockets and file locks out of forked processes.

A program that embeds an agent may fork workers without an exec, as `multiprocessing` does. A worker that kept
the descriptors would keep the agent's ports, connections and snapshot lock after the agent has stopped.
"""

import os
from typing import Protocol
from weakref import WeakSet


class HasDescriptor(Protocol):
    """A socket, or another owner of one file descriptor."""

    def fileno(self) -> int:
        """Return the descriptor, or -1 if it is closed."""


_owners: WeakSet[HasDescriptor] = WeakSet()


def close_on_fork(owner: HasDescriptor) -> None:
    """Make every process that is forked from now on release the descriptor of `owner`."""
    _owners.add(owner)


def _release_in_child() -> None:
    # The child's copy of an owner may still close its descriptor, so the number must not be reused.
    descriptors = [owner.fileno() for owner in _owners if owner.fileno() >= 0]
    if not descriptors:
        return
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in descriptors:
        os.dup2(null, descriptor, inheritable=False)
    os.close(null)


os.register_at_fork(after_in_child=_release_in_child)
