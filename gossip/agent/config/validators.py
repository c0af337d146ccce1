"""Validators for the agent's string settings.

Each validator returns the normalized value, or raises `ValueError` with the reason.
"""

import re

from gossip.serving.endpoint import (
    EVERYWHERE,
    GOSSIP_PORT,
    Endpoint,
    parse_endpoint,
    parse_listener,
    parse_rpc_address,
    parse_seed,
)
from gossip.wire.keyring import decode_key
from gossip.wire.label import MAX_LABEL_BYTES

NO_KEY = "none"
"""The key that turns encryption off on purpose, so that peers with public addresses are accepted.

An empty key file is an error, because it may mean that a key was lost.
"""
_CLUSTER = re.compile(r"[A-Za-z0-9_-]{1,50}")
"""A cluster name that, with its prefix, fits into one DNS label."""
_LINK_LOCAL = re.compile(r"fe[89ab][0-9a-f]:", re.IGNORECASE)
"""The start of an address in fe80::/10."""
_LEVEL_ALIASES = {"WARNING": "WARN", "ERROR": "ERR"}


def normal_level(level: str) -> str:
    """Return Serf's spelling of a log level; unknown levels are returned in capitals."""
    upper = level.upper()
    return _LEVEL_ALIASES.get(upper, upper)


def key_text(text: str) -> str:
    """Validate a gossip key and remove the line breaks that base64 tools insert. Go ignores them too."""
    text = "".join(text.split())
    if text != NO_KEY:
        decode_key(text)
    return text


def label_text(text: str) -> str:
    """Check the label of a cluster."""
    size = len(text.encode("utf-8", "surrogateescape"))
    if size > MAX_LABEL_BYTES:
        raise ValueError(f"the label is {size} bytes long: at most {MAX_LABEL_BYTES} are allowed")
    if not text.isprintable():
        raise ValueError(f"the label {text!r} contains control or undecodable characters")
    return text


def listener_text(text: str) -> str:
    """Check an address to listen on."""
    _reject_link_local(parse_listener(text, GOSSIP_PORT))
    return text


def _reject_link_local(endpoint: Endpoint) -> None:
    if _LINK_LOCAL.match(endpoint.host):
        raise ValueError(
            f"{endpoint.host!r} is a link-local address, which cannot be used: "
            "give a global or unique local IPv6 address (such as fd00::1), or an IPv4 address"
        )


def address_text(text: str) -> str:
    """Check an address to advertise."""
    if not text:
        return text
    endpoint = parse_endpoint(text, GOSSIP_PORT)
    if endpoint.host in (EVERYWHERE, "::"):
        raise ValueError(f"cannot advertise {endpoint.host}: peers could not reach it")
    if "%" in endpoint.host:
        _reject_link_local(endpoint)
        raise ValueError(f"{endpoint.host!r} has a zone, which cannot be sent to peers: leave the zone out")
    return text


def engine_text(text: str) -> str:
    """Validate the address of the Docker socket, and return its path."""
    path = text.removeprefix("unix://")
    if path and not path.startswith("/"):
        raise ValueError(f"{text!r} is not a local socket: expected /path/to/docker.sock")
    return path


def rpc_text(text: str) -> str:
    """Check an address to listen on for commands."""
    if isinstance(endpoint := parse_rpc_address(text), Endpoint):
        _reject_link_local(endpoint)
    return text


def auth_text(text: str) -> str:
    """Check a ``USER:PASSWORD`` pair."""
    user, _, password = text.partition(":")
    if text and not (user and password):
        raise ValueError("write it like USER:PASSWORD")
    return text


def cluster_text(text: str) -> str:
    """Check the name of a cluster for multicast DNS."""
    if text and not _CLUSTER.fullmatch(text):
        dots = " (multicast DNS divides names at dots)" if "." in text else ""
        raise ValueError(
            f"{text!r} is not a name of at most 50 letters, digits, hyphens and underscores{dots}"
        )
    return text


def seed_text(text: str) -> str:
    """Check an address to join."""
    parse_seed(text, GOSSIP_PORT)
    return text
