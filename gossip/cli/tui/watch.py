"""Redraws the cluster until the user quits, and handles the keys that sort, filter and scroll.

The view draws on the terminal and reads single keys from it. The terminal's state is always restored.
"""

import os
import select
import shutil
import sys
import termios
import tty
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from time import monotonic, sleep

import click

from gossip.cli.tui.render import SORTS, ViewOptions, matching_members, render_plain, render_screen
from gossip.cli.tui.traffic import NO_TRAFFIC, TrafficReport
from gossip.ipc.address import TcpAddress, host_text
from gossip.ipc.bodies import Member
from gossip.ipc.overview_bodies import MemberOverview, Overview

INTERVAL = 1.0
"""Seconds between requests to the agent."""
AGREEMENT_POLLS, AGREEMENT_POLL_INTERVAL = 15, 0.2
"""How many times, and how many seconds apart, to poll until the agent has compared its view with others."""
MAX_FILTER = 100
PLAIN_WIDTH = 200
"""The output width if there is no terminal."""
SCROLLS = {"up": -1, "k": -1, "down": 1, "j": 1, "home": -1_000_000, "end": 1_000_000}

ENTER_ALTERNATE_SCREEN, LEAVE_ALTERNATE_SCREEN = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
HOME, CLEAR_LINE, CLEAR_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"
KEYS = {
    "\x1b[A": "up",
    "\x1b[B": "down",
    "\x1b[5~": "page up",
    "\x1b[6~": "page down",
    "\x1b[H": "home",
    "\x1b[F": "end",
    "\x1b": "escape",
    "\r": "enter",
    "\n": "enter",
    "\x7f": "backspace",
    "\x08": "backspace",
    "\x03": "q",  # Ctrl-C
    "\x04": "q",  # Ctrl-D
}
MAX_KEY_BYTES = 64
"""Bytes per read. This is more than typing produces, and pasted text takes several reads."""


def is_usable() -> bool:
    """Return whether standard input and output are both an interactive terminal."""
    return sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb"


def _draw(lines: Sequence[str]) -> None:
    """Draw `lines` from the top. Old lines are overwritten, because clearing would flicker."""
    body = f"{CLEAR_LINE}\r\n".join(lines)
    sys.stdout.write(f"{HOME}{body}{CLEAR_LINE}{CLEAR_BELOW}")
    sys.stdout.flush()


def _read_keys(seconds: float) -> list[str]:
    """Wait up to `seconds` for input. Return special keys by name, and characters unchanged."""
    if not select.select([sys.stdin], [], [], seconds)[0]:
        return []
    data = os.read(sys.stdin.fileno(), MAX_KEY_BYTES)
    if not data:
        return ["q"]  # the terminal is gone
    text = data.decode("utf-8", "replace")
    return [KEYS[text]] if text in KEYS else [KEYS.get(char, char) for char in text]


@contextmanager
def _raw_terminal() -> Iterator[None]:
    """Switch the terminal to raw mode and the alternate screen until the context exits."""
    before = termios.tcgetattr(sys.stdin)
    try:
        tty.setraw(sys.stdin, termios.TCSANOW)
        sys.stdout.write(ENTER_ALTERNATE_SCREEN)
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSANOW, before)
        sys.stdout.write(LEAVE_ALTERNATE_SCREEN)
        sys.stdout.flush()


def watch(
    fetch: Callable[[], Overview], fetch_traffic: Callable[[Overview], TrafficReport] = lambda _: NO_TRAFFIC
) -> None:
    """Keep showing the cluster and the health of its backends. Without a terminal, print them once."""
    if not is_usable():
        cluster = _fetch_with_agreement(fetch)
        click.echo("\n".join(render_plain(cluster, PLAIN_WIDTH, fetch_traffic(cluster))))
        return
    coloured = not os.environ.get("NO_COLOR")
    view = ViewOptions()
    with _raw_terminal():
        while True:
            cluster = fetch()
            traffic = fetch_traffic(cluster)
            fetched_at = monotonic()
            while (left := fetched_at + INTERVAL - monotonic()) > 0:
                width, height = shutil.get_terminal_size()
                view = clamp_scroll(view, cluster, height)
                _draw(render_screen(cluster, view, (width, height), coloured=coloured, traffic=traffic))
                for key in _read_keys(left):
                    if key == "q" and not view.is_typing:
                        return
                    view = after_key(view, key, height)


def watch_members(fetch: Callable[[], Sequence[Member]]) -> bool:
    """Keep showing the members that `fetch` returns. This also works with a Serf agent.

    Return False, without showing anything, if there is no terminal.
    """
    if not is_usable():
        return False
    watch(lambda: Overview(members=tuple(map(_overview_of, fetch()))))
    return True


def _overview_of(member: Member) -> MemberOverview:
    """Convert an entry of Serf's member list, which has no status time and no round-trip time."""
    address = str(TcpAddress(host_text(member.addr), member.port))
    return MemberOverview(member.name, address, member.status, 0, None, None, member.tags)


def _fetch_with_agreement(fetch: Callable[[], Overview]) -> Overview:
    """Return the cluster, after waiting briefly for the agent to compare its view with its peers."""
    cluster = fetch()
    for _ in range(AGREEMENT_POLLS):
        if cluster.agreement.is_known or not cluster.agreement.peers:
            break
        sleep(AGREEMENT_POLL_INTERVAL)
        cluster = fetch()
    return cluster


def after_key(view: ViewOptions, key: str, height: int) -> ViewOptions:
    """Return the view options after the user has pressed `key`."""
    if view.is_typing:
        return _after_text(view, key)
    if key == "s":
        sorts = list(SORTS)
        return view._replace(sort=sorts[(sorts.index(view.sort) + 1) % len(sorts)], first=0)
    if key == "/":
        return view._replace(is_typing=True, filter="")
    if key == "escape":
        return view._replace(filter="", first=0)
    pages = {"page up": -height // 2, "page down": height // 2, " ": height // 2}
    return view._replace(first=view.first + (SCROLLS | pages).get(key, 0))


def _after_text(view: ViewOptions, key: str) -> ViewOptions:
    """Return the view options after the user has typed `key` into the filter."""
    if key in ("enter", "escape"):
        return view._replace(is_typing=False, filter=view.filter if key == "enter" else "")
    if key == "backspace":
        return view._replace(filter=view.filter[:-1])
    is_text = len(key) == 1 and key.isprintable() and len(view.filter) < MAX_FILTER
    return view._replace(filter=view.filter + key, first=0) if is_text else view


def clamp_scroll(view: ViewOptions, cluster: Overview, height: int) -> ViewOptions:
    """Limit the scroll position so that the user cannot scroll past the members."""
    last = len(matching_members(cluster, view)) - height // 2
    return view._replace(first=max(0, min(view.first, last)))
