"""Helpers that test_commands.py shares with other test modules."""

from gossip.ipc.bodies import (
    Member,
)


def member(name, tags, addr=b"\x7f\0\0\1", status="alive"):
    return Member(name, addr, 7946, tags, status, 1, 5, 2, 2, 5, 5)
