"""What ``--check`` has found behind a first status of 2xx or 3xx. `gossip.deploy.page_rules` judges it."""

from enum import Enum, auto
from typing import NamedTuple

from gossip.text.phrases import shortened

MAX_SHOWN_PATH = 200


class RedirectFault(Enum):
    """Why redirects lead to no page. Stored baselines contain digests of these names."""

    ERROR = auto()  # they end in a 5xx, or in a failed connection
    LOOP = auto()
    # Visitors may not meet the other loops.
    HTTPS_LOOP = auto()  # the application may trust X-Forwarded-Proto only from the load balancers
    LOOP_AT_OTHER_PATH = auto()  # another backend may serve that path, such as a login
    GROWING_PATH = auto()  # HAProxy may strip the prefix that each redirect adds


class Asset(NamedTuple):
    """A stylesheet or script that the check has requested."""

    path: str  # with its query
    status: int = 200  # of its last response, or 0 without a response
    problem: str = ""  # why a browser cannot use it, such as "returns 404"


class Page(NamedTuple):
    """The result of following the redirects of one ``--check``, and of loading the page's assets."""

    check: str  # the value of ``--check``
    subject: str  # the first request, as messages name it
    host: str  # the Host header
    path: str = ""  # where the redirects have led to a 2xx, or "" if they have not
    fault: RedirectFault | None = None
    problem: str = ""  # describes `fault`, such as "redirects in a loop at /"
    assets: tuple[Asset, ...] = ()
    is_html: bool = False
    other_hosts: tuple[str, ...] = ()  # the host of each asset that was not requested for that reason

    @property
    def failed_assets(self) -> list[Asset]:
        """The assets that a browser cannot use."""
        return [asset for asset in self.assets if asset.problem]


def path_of(check: str) -> str:
    """Return a value of ``--check`` without its host."""
    return "/" + check.removeprefix("http://").partition("/")[2]


def shown_path(path: str) -> str:
    """Return `path` for a message. Its query may hold a secret, or change with each attempt."""
    return shortened(path.partition("?")[0], MAX_SHOWN_PATH)
