"""Caches the addresses of cluster members, to use them as seeds after a restart.

A balancer that restarts without seeds would know no members, although haproxy.cfg still lists their servers.
Member addresses are therefore saved in a small file next to HAProxy's state file. At startup, the balancer
tries to join those addresses and the hosts of the servers in haproxy.cfg.

An entry is ``name/host:port``, so that the agent does not join another cluster that has the address by now.
Versions up to 0.4.0 wrote ``host:port``. `gossip.serf.seeds.SeedKind.CACHED` gives the entries' lifetime.
"""

import logging
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

import trio

from gossip.agent.agent import Agent
from gossip.serf.effects import Effect, MemberEvent
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serving.listening import listening
from gossip.system.addresses import is_ip_address
from gossip.text.host_port import parse_port
from lb.policy.plan import Registration
from lb.state_files.directory import Directory, SwapError
from lb.state_files.state_file import StateFile

log = logging.getLogger("lb")

PEER_CACHE_NAME = ".lb.members"
SAVE_INTERVAL = 5.0
"""Seconds from a membership change to the update of the cache."""
MAX_CACHED_PEERS = 32
"""Maximum number of cached addresses. The members that have been alive longest are preferred."""
MAX_SEEDS = 64
"""Maximum number of addresses to join at startup."""
_PLAIN_NAME = re.compile(r"[\w.:@-]{1,128}")
"""The member names that fit into the syntax of a seed. Another member is cached without its name."""


def read_peer_cache(path: Path) -> tuple[str, ...]:
    """Return the seeds that the previous run cached, or () if they are unreadable."""
    try:
        addresses = _cache(path).load() or []
    except SwapError as error:
        log.warning("cannot read the members of the last run", extra={"file": path, "reason": str(error)})
        return ()
    return tuple(address for address in addresses[:MAX_CACHED_PEERS] if _is_entry(address))


def write_peer_cache(path: Path, addresses: Iterable[str]) -> None:
    """Replace the cached addresses atomically. This function blocks.

    Raises:
        SwapError: the directory cannot be written.
    """
    _cache(path).save(list(addresses))


def _cache(path: Path) -> StateFile[list[str]]:
    return StateFile(Directory(path.parent), path.name, list[str])


def addresses_of(members: Iterable[SerfMember], me: str) -> tuple[str, ...]:
    """Return the entries for the other members that are alive, longest alive first."""
    others = [m for m in members if m.status is MemberStatus.ALIVE and m.name != me]
    others.sort(key=lambda m: (m.changed_at, m.name))
    return tuple(_entry(m.name, str(m.address)) for m in others[:MAX_CACHED_PEERS])


def seeds(cached: Sequence[str], registrations: Iterable[Registration]) -> tuple[str, ...]:
    """Return the addresses to join at startup: the cached members, then the hosts of restored servers."""
    # Without a cache of names, haproxy.cfg may be hand-written, and its server names may not be members.
    has_member_names = any("/" in entry for entry in cached)
    hosts = []
    for registration in registrations:
        host = f"[{registration.host}]" if ":" in registration.host else registration.host
        hosts.append(_entry(registration.member, host) if has_member_names else host)
    return tuple(dict.fromkeys((*cached, *hosts)))[:MAX_SEEDS]


async def update_peer_cache(agent: Agent, path: Path) -> None:
    """Update the cache until cancelled. While the agent has no live peers, the cache is left unchanged."""
    saved: frozenset[str] = frozenset()

    def observe(effects: Sequence[Effect], _now: float) -> None:
        if any(isinstance(effect, MemberEvent) for effect in effects):
            changed.set()

    changed = trio.Event()
    with listening(agent.driver.observers, observe):
        while True:
            await trio.sleep(SAVE_INTERVAL)
            changed = trio.Event()
            addresses = addresses_of(agent.driver.node.notable_members(), agent.name)
            if addresses and saved != frozenset(addresses):
                await _save(path, addresses)
                saved = frozenset(addresses)
            await changed.wait()


async def _save(path: Path, addresses: Iterable[str]) -> None:
    try:
        await trio.to_thread.run_sync(write_peer_cache, path, addresses)
    except SwapError as error:
        log.warning("cannot save the members for the next start", extra={"reason": str(error)})


def _entry(name: str, address: str) -> str:
    return f"{name}/{address}" if _PLAIN_NAME.fullmatch(name) else address


def _is_entry(text: str) -> bool:
    name, _, address = text.rpartition("/")
    if text != _entry(name, address):
        return False
    host, _, port = address.rpartition(":")
    return is_ip_address(host.removeprefix("[").removesuffix("]")) and bool(parse_port(port))
