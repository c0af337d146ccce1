"""The tags in which a member advertises the weights of its services. No I/O.

A weight is a number in 0..256, or a share of the backend's requests, such as ``5%`` or ``0.25%``. A tag's
value lists entries, separated by spaces. ``WEIGHT`` applies to the whole service on this member, and
``ENDPOINT@WEIGHT`` to one instance::

    svc.web=8001 8003 10.0.0.7:80      weight.web=50 10.0.0.7:80@5%

An instance's entry takes precedence over the entry of the whole service. A share for the whole service is
divided equally among the instances that have no entry of their own.

``weight.SERVICE`` holds the weights from the settings or from container labels. ``gossip weight`` writes
``weight:SERVICE``, which has the same format and takes precedence. With two tags, a reset can restore the
configured weight, and a container that starts after a change still gets the weight in its label.

Weights are not part of the service tag, because older load balancers would then reject the server.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

CONFIGURED_PREFIX = "weight."
OVERRIDE_PREFIX = "weight:"
SEPARATOR = "@"
"""Separates an endpoint from its weight, in tags and in ``--service``."""
WHOLE_SERVICE = ""
"""In place of an instance, stands for all instances of a service."""
DEFAULT_WEIGHT = 100
MAX_WEIGHT = 256
"""The largest weight that HAProxy accepts."""
MAX_PERCENT = 100

_WEIGHT = re.compile(r"(0|[1-9][0-9]{0,2})|([0-9]{1,3}(?:\.[0-9]{1,2})?)%")


class Weight(NamedTuple):
    """A relative weight or, if `is_share` is true, a percentage of the backend's requests."""

    value: float
    is_share: bool = False

    def __str__(self) -> str:
        """Return the weight as users write it."""
        return f"{self.value:g}%" if self.is_share else f"{self.value:g}"


def parse_weight(text: str) -> Weight:
    """Parse a weight such as ``50`` or a share such as ``5%``.

    Raises:
        ValueError: `text` is neither. The message does not repeat `text`, which may be untrusted.
    """
    if match := _WEIGHT.fullmatch(text):
        weight = Weight(float(match[1] or match[2]), is_share=bool(match[2]))
        if weight.value <= (MAX_PERCENT if weight.is_share else MAX_WEIGHT):
            return weight
    raise ValueError(f"write a whole number in 0..{MAX_WEIGHT}, or a share in 0.01%..100%, such as 5%")


def instance_of(endpoint: str) -> str:
    """Return how a weight tag refers to an endpoint of a service tag. ``:PORT`` and ``PORT`` are the same."""
    return endpoint.removeprefix(":")


def encode_weights(weights: Mapping[str, Weight]) -> str:
    """Return the tag value for `weights`, whose keys are instances or `WHOLE_SERVICE`."""
    return " ".join(
        f"{instance}{SEPARATOR}{weight}" if instance else str(weight)
        for instance, weight in sorted(weights.items())
    )


def decode_weights(value: str) -> dict[str, Weight]:
    """Return the weights in a tag value by instance or `WHOLE_SERVICE`. Invalid entries are skipped."""
    return dict(entry for entry in map(_decode_entry, value.split()) if entry is not None)


def has_invalid_weight(tags: Mapping[str, str], service: str) -> bool:
    """Return whether a weight tag of `service` has an entry that `decode_weights` skips."""
    return any(_decode_entry(text) is None for value in _tag_values(tags, service) for text in value.split())


def override_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags that ``gossip weight`` has set."""
    return {tag: value for tag, value in tags.items() if tag.startswith(OVERRIDE_PREFIX)}


def advertised_weights(tags: Mapping[str, str], service: str, endpoints: Sequence[str]) -> dict[str, Weight]:
    """Return the weight of each of the `endpoints` of `service`. Endpoints without a weight are left out."""
    found: dict[str, Weight] = {}
    for weights in map(decode_weights, _tag_values(tags, service)):
        remaining = [endpoint for endpoint in dict.fromkeys(endpoints) if endpoint not in found]
        found |= {each: weights[instance_of(each)] for each in remaining if instance_of(each) in weights}
        remaining = [endpoint for endpoint in remaining if endpoint not in found]
        if remaining and (whole := weights.get(WHOLE_SERVICE)):
            part = Weight(whole.value / len(remaining), is_share=True) if whole.is_share else whole
            found |= dict.fromkeys(remaining, part)
    return found


def _tag_values(tags: Mapping[str, str], service: str) -> list[str]:
    """Return the values of the weight tags of `service`, in order of precedence."""
    return [tags.get(prefix + service, "") for prefix in (OVERRIDE_PREFIX, CONFIGURED_PREFIX)]


def _decode_entry(text: str) -> tuple[str, Weight] | None:
    endpoint, _, weight = text.rpartition(SEPARATOR)
    with suppress(ValueError):
        return instance_of(endpoint), parse_weight(weight)
    return None
