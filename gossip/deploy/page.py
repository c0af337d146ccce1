"""What ``--check`` has found behind a first status of 2xx or 3xx. `gossip.deploy.page_report` words it."""

from typing import NamedTuple

from gossip.deploy.skips import SkipReason
from gossip.text.phrases import shortened

MAX_SHOWN_PATH = 200


class Page(NamedTuple):
    """The result of following the redirects of one ``--check``, and of loading the page's assets."""

    check: str  # the value of ``--check``
    subject: str  # the first request, as messages name it
    host: str  # the Host header
    path: str = ""  # where the redirects have led to a 2xx, or "" if they have not
    is_html: bool = False
    assets: int = 0  # that have loaded
    other_hosts: tuple[str, ...] = ()  # the host of each asset that was not requested for that reason
    skipped: tuple[tuple[str, SkipReason], ...] = ()  # the paths of redirects and assets


def host_in(check: str) -> str:
    """Return the host that a value of ``--check`` names, or ""."""
    return check.removeprefix("http://").partition("/")[0]


def path_of(check: str) -> str:
    """Return a value of ``--check`` without its host."""
    return "/" + check.removeprefix("http://").partition("/")[2]


def shown_path(path: str) -> str:
    """Return `path` for a message. Its query may hold a secret, or change with each attempt."""
    return shortened(path.partition("?")[0], MAX_SHOWN_PATH)
