"""Decides which redirects and assets ``--check`` leaves out. This module does no I/O."""

from enum import Enum, auto
from typing import NamedTuple
from urllib.parse import unquote

from gossip.drain.hold_query import PathRoute


class SkipReason(Enum):
    """Why a path is not requested."""

    FLAG = auto()
    ROUTE = auto()


class Skips(NamedTuple):
    """The values of ``--check-ignore``, and the load balancer's routes for the check's Host."""

    prefixes: tuple[str, ...] = ()
    routes: tuple[PathRoute, ...] = ()

    def reason(self, path: str, relative_to: str | None = None) -> SkipReason | None:
        """Return why `path` is skipped, or None. `relative_to` is the page's path if the link is relative."""
        if _decoded(path).startswith(tuple(map(unquote, self.prefixes))):
            return SkipReason.FLAG
        # Visitors get such a page at another path, as behind a stripped prefix. Its relative links move too.
        if relative_to is not None and self._leads_elsewhere(relative_to):
            return None
        return SkipReason.ROUTE if self._leads_elsewhere(path) else None

    def _leads_elsewhere(self, path: str) -> bool:
        directory = f"{_decoded(path)}/"
        matching = (route for route in self.routes if directory.startswith(f"{unquote(route.path)}/"))
        return not next((route.is_own for route in matching), True)


NO_SKIPS = Skips()


def _decoded(path: str) -> str:
    return unquote(path.partition("?")[0])
