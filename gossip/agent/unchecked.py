"""Keeps a new container out of rotation from its first announcement, until ``gossip admit`` has checked it.

deploy/compose/update appends `UNCHECKED_SUFFIX` to the container's name before its first start. Docker cannot
copy a file into a read-only container, and a variable or label would make Compose replace the container.

An agent inside the container gets the name from Docker's DNS server. An agent with ``--docker`` gets the name
from the Docker API.

If Docker is in Swarm mode, its DNS server keeps a container's first name on the address forever. Every later
container at that address would start drained. There, the script appends `PENDING_SUFFIX` instead, which an
agent inside the container ignores.
"""

import socket
from collections.abc import Iterable, Mapping
from contextlib import suppress
from ipaddress import ip_address
from time import time

from gossip.agent.config.image_defaults import IS_IN_IMAGE
from gossip.drain.holds import UNCHECKED_ID, Hold, Kind, Phase, Target, holds_in, with_holds
from gossip.drain.name_suffixes import UNCHECKED_SUFFIX
from gossip.drain.protocol import ROLE
from gossip.drain.targets import all_targets
from gossip.system.kernel_files import read_file

DOCKER_DNS = ("127.0.0.11", 53)
DNS_TIMEOUT = 3.0
MAX_RESPONSE_BYTES = 512
_HEADER = bytes.fromhex("0001 0000 0001 0000 0000 0000")  # one question, without recursion
_PTR_QUESTION_END = bytes.fromhex("00 000c 0001")


def with_own_container(tags: Mapping[str, str]) -> Mapping[str, str]:
    """Return `tags` with a hold if this agent's own container is unchecked. This function blocks."""
    targets = all_targets(tags, ROLE)
    if not targets or not IS_IN_IMAGE:
        return tags
    return with_unchecked(tags, targets) if _has_own_name_suffix() else tags


def _has_own_name_suffix() -> bool:
    if DOCKER_DNS[0] not in read_file("/etc/resolv.conf").split():
        return False
    # Docker appends the container's addresses to this file, so the C library would not query DNS for them.
    for fields in map(str.split, reversed(read_file("/etc/hosts").splitlines())):
        if socket.gethostname().partition(".")[0] in fields[1:]:
            with suppress(OSError, ValueError):
                return _dns_labels(UNCHECKED_SUFFIX) in _reverse_lookup(fields[0])
    return False


def _reverse_lookup(address: str) -> bytes:
    """Return Docker's DNS response for `address`, which has the name CONTAINER.NETWORK."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(DNS_TIMEOUT)
        client.connect(DOCKER_DNS)
        client.send(_HEADER + _dns_labels(ip_address(address).reverse_pointer) + _PTR_QUESTION_END)
        return client.recv(MAX_RESPONSE_BYTES)


def _dns_labels(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label for label in name.encode().split(b".") if label)


def unchecked_targets(tags: Mapping[str, str]) -> set[Target]:
    """Return the services and instances in a member's `tags` that wait for ``gossip admit``."""
    return {target for hold in holds_in(tags) if hold.id == UNCHECKED_ID for target in hold.targets}


def with_unchecked(tags: Mapping[str, str], targets: Iterable[Target]) -> Mapping[str, str]:
    """Return `tags` in which exactly `targets` wait for ``gossip admit``."""
    wanted = set(targets)
    if wanted == unchecked_targets(tags):
        return tags
    holds = [hold for hold in holds_in(tags) if hold.id != UNCHECKED_ID]
    if wanted:
        holds.append(Hold(UNCHECKED_ID, Kind.DRAIN, Phase.RUNNING, int(time() * 1000), tuple(sorted(wanted))))
    return with_holds(tags, holds)
