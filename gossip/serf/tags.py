"""Encodes tags as member metadata: the magic byte 0xff, then a msgpack map (Serf `serf.go`, encodeTags).

Peers compare metadata byte by byte, so a tag set is encoded once and the bytes are reused.
"""

from collections.abc import Mapping
from functools import lru_cache
from types import MappingProxyType

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.text.host_port import split_host_port
from gossip.wire.messages import MAX_META_BYTES
from gossip.wire.msgpack_compat import pack_struct, unpack_value

TAGS_MAGIC = 0xFF
SERVICE = "svc."
"""The prefix of a service tag, followed by the service name. The tag's value is a port or ``HOST:PORT``."""
HOLD = "hold."
"""The prefix of the tag of a deploy or a drain (see `gossip.drain.holds`). The hold's ID follows."""
DRAIN_VERSION = "lb_drain"
"""The tag of a load balancer that answers drain queries. Its value is the version of that protocol."""
SUPERVISED = "lb_run"
"""The tag of a host under ``gossip run``, whose application never starts without its agent."""
ROLE, BALANCER_ROLE = "role", "lb"
"""The tag and the value that mark any load balancer, such as Serf with event handlers."""
REMEMBERED_TAGS = 4096
"""Size of the cache of decoded metadata. A cluster with more distinct tag sets just decodes more often."""


def split_service_address(value: str, agents_host: str) -> tuple[str, str]:
    """Split one address of a service tag into host and port, without validating them.

    The host defaults to `agents_host`. A part that is missing or malformed is "".
    """
    if not value.partition(":")[0]:
        return agents_host, value.removeprefix(":")
    if ":" not in value:
        return agents_host, value
    host, port = split_host_port(value) or ("", None)
    return host, port or ""


def is_balancer(tags: Mapping[str, str]) -> bool:
    """Return whether a member with these tags is a load balancer."""
    return DRAIN_VERSION in tags or tags.get(ROLE) == BALANCER_ROLE


def pack_tags(tags: Mapping[str, str]) -> bytes:
    """Return the metadata for `tags`, in their order and whatever its length."""
    return bytes((TAGS_MAGIC,)) + pack_struct(dict(tags))


def encode_tags(tags: Mapping[str, str]) -> bytes:
    """Return the metadata that advertises `tags`, with the keys sorted.

    Raises:
        LocalProtocolError: the result would be longer than `MAX_META_BYTES` (512).
    """
    meta = pack_tags(dict(sorted(tags.items())))
    if len(meta) > MAX_META_BYTES:
        raise LocalProtocolError(
            f"encoded length of tags ({len(meta)}) exceeds limit of {MAX_META_BYTES} bytes"
        )
    return meta


def tags_fit(tags: Mapping[str, str]) -> bool:
    """Return whether `tags` are short enough for `encode_tags`."""
    return len(pack_tags(tags)) <= MAX_META_BYTES


@lru_cache(maxsize=REMEMBERED_TAGS)
def decode_tags(meta: bytes) -> Mapping[str, str]:
    """Return the tags in `meta`.

    Metadata without the magic byte is an old peer's role. Malformed metadata has no tags.
    """
    if not meta or meta[0] != TAGS_MAGIC:
        return MappingProxyType({"role": meta.decode("utf-8", "surrogateescape")})
    try:
        raw = unpack_value(meta[1:])
    except RemoteProtocolError:
        return MappingProxyType({})
    if not isinstance(raw, dict):
        return MappingProxyType({})
    return MappingProxyType(
        {_text(key): _text(value) for key, value in raw.items() if _both_bytes(key, value)}
    )


def _both_bytes(key: object, value: object) -> bool:
    return isinstance(key, bytes) and isinstance(value, bytes)


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")
