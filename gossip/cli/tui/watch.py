"""Shows a cluster again and again until the person has seen enough: keys sort, filter and scroll."""

import os
from collections.abc import Callable, Sequence
from time import monotonic, sleep

import click

from gossip.cli.tui.keyboard import is_usable, keyboard
from gossip.cli.tui.render import SORTS, Wish, chosen, picture, plain
from gossip.ipc.address import TcpAddress, host_text
from gossip.ipc.bodies import Member
from gossip.ipc.overview_bodies import MemberOverview, Overview

INTERVAL = 1.0
"""Seconds between two questions to the agent."""
PATIENCE, SHORT_PAUSE = 15, 0.2
"""How often, and after how many seconds, a question is repeated until the other members have been asked."""
MAX_FILTER = 100
PLAIN_WIDTH = 200
"""Columns where there is no terminal."""
SCROLLS = {"up": -1, "k": -1, "down": 1, "j": 1, "home": -1_000_000, "end": 1_000_000}


def watch(ask: Callable[[], Overview]) -> None:
    """Show what `ask` returns; once, and plainly, if there is no terminal."""
    if not is_usable():
        click.echo("\n".join(plain(_asked(ask), PLAIN_WIDTH)))
        return
    coloured = not os.environ.get("NO_COLOR")
    wish = Wish()
    with keyboard() as screen:
        while True:
            asked_at = monotonic()
            cluster = ask()
            while (left := asked_at + INTERVAL - monotonic()) > 0:
                width, height = screen.size()
                wish = within(wish, cluster, height)
                screen.draw(picture(cluster, wish, (width, height), coloured=coloured))
                for key in screen.keys(left):
                    if key == "q" and not wish.is_typing:
                        return
                    wish = after_key(wish, key, height)


def watch_members(ask: Callable[[], Sequence[Member]]) -> bool:
    """Show the members that `ask` returns, of any agent; return False if there is no terminal."""
    if not is_usable():
        return False
    watch(lambda: Overview(members=tuple(map(_standing, ask()))))
    return True


def _standing(member: Member) -> MemberOverview:
    """Return the row of a member of which Serf's list tells neither since when nor how far away."""
    address = str(TcpAddress(host_text(member.addr), member.port))
    return MemberOverview(member.name, address, member.status, 0, None, None, member.tags)


def _asked(ask: Callable[[], Overview]) -> Overview:
    """Return the cluster; give the agent a moment to ask the others whether they agree."""
    cluster = ask()
    for _ in range(PATIENCE):
        if cluster.agreement.is_known or not cluster.agreement.peers:
            break
        sleep(SHORT_PAUSE)
        cluster = ask()
    return cluster


def after_key(wish: Wish, key: str, height: int) -> Wish:
    """Return what the person wants to see after pressing `key`."""
    if wish.is_typing:
        return _after_text(wish, key)
    if key == "s":
        sorts = list(SORTS)
        return wish._replace(sort=sorts[(sorts.index(wish.sort) + 1) % len(sorts)], first=0)
    if key == "/":
        return wish._replace(is_typing=True, filter="")
    if key == "escape":
        return wish._replace(filter="", first=0)
    pages = {"page up": -height // 2, "page down": height // 2, " ": height // 2}
    return wish._replace(first=wish.first + (SCROLLS | pages).get(key, 0))


def _after_text(wish: Wish, key: str) -> Wish:
    """Return the wish after `key` was typed into the filter."""
    if key in ("enter", "escape"):
        return wish._replace(is_typing=False, filter=wish.filter if key == "enter" else "")
    if key == "backspace":
        return wish._replace(filter=wish.filter[:-1])
    is_text = len(key) == 1 and key.isprintable() and len(wish.filter) < MAX_FILTER
    return wish._replace(filter=wish.filter + key, first=0) if is_text else wish


def within(wish: Wish, cluster: Overview, height: int) -> Wish:
    """Return the wish with a first line that leaves the screen full, if there are enough members."""
    last = len(chosen(cluster, wish)) - height // 2
    return wish._replace(first=max(0, min(wish.first, last)))
