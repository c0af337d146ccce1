"""The ways in which haproxy.cfg is made."""

from enum import Enum, auto


class SiteMode(Enum):
    """Where the lines of haproxy.cfg come from."""

    GENERATED = auto()  # from the built-in template or a Jinja2 template
    PLAIN_TEMPLATE = auto()  # from the operator's haproxy.cfg in another place, plus managed blocks
    IN_PLACE = auto()  # haproxy.cfg is the operator's, and gossip-lb changes only its managed blocks
