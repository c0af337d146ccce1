"""The visitors of one step, and the figures of their visits."""

import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.scorecard.figures import Count, Figures
from tests.e2e.containers.readme_site import Shop
from tests.e2e.containers.site import names
from tests.e2e.containers.visitors import Response

ONE_TAB_VISITORS = 42
TWO_TAB_VISITORS = 6
SLOW_VISITORS = 2
"""Each slow POST occupies one of a container's four threads."""
SLOW_POST_SECONDS = 7
UPLOAD_BYTES = 1_000_000
"""The size of a slow POST. HAProxy cannot buffer that much."""
SHARES_FROM, SHARES_UNTIL = 2.0, 10.0
"""The period in which shares are counted, in seconds after a change."""


class Audience:
    """Visitors who all arrive before the step's change, which is the worst case for balance."""

    def __init__(self, shop: Shop) -> None:
        """Create the visitors, who send nothing yet."""
        self._shop = shop
        self.one_tab = shop.visitors(count=ONE_TAB_VISITORS)
        self._two_tabs = shop.visitors(count=TWO_TAB_VISITORS, has_second_tab=True)
        self._slow = shop.visitors(
            count=SLOW_VISITORS, post_seconds=SLOW_POST_SECONDS, upload_bytes=UPLOAD_BYTES
        )
        self._containers: set[str] = set()
        self._changed_at = 0.0

    @property
    def _responses(self) -> list[Response]:
        """The responses that should be quick."""
        return self.one_tab.responses + self._two_tabs.responses

    @contextmanager
    def browsing(self) -> Iterator["Audience"]:
        """Let the visitors browse during a ``with`` block."""
        with self._slow, self.one_tab, self._two_tabs:
            yield self

    def watch_shares(self) -> None:
        """Note that the change is complete, and wait until the shares of the running containers are known."""
        self._changed_at = time.monotonic()
        self._containers = names(self._shop.site)
        time.sleep(SHARES_UNTIL)

    def share_of(self, container: str) -> float:
        """Return the percentage of the requests that a container got during `watch_shares`."""
        start, end = self._changed_at + SHARES_FROM, self._changed_at + SHARES_UNTIL
        served = Counter(each.container for each in self._responses if start <= each.started < end)
        return 100 * served[container] / max(1, served.total())

    def figures(self) -> Figures:
        """Return what the visitors have seen."""
        failures = self.one_tab.failures + self._two_tabs.failures + self._slow.failures
        return Figures(
            failed_requests=Count(failures.total(), len(self._responses) + len(self._slow.responses)),
            failures=dict(failures),
            broken_pages=Count(self.one_tab.broken_pages, len(self.one_tab.visits)),
            broken_in_two_tabs=Count(self._two_tabs.broken_pages, len(self._two_tabs.visits)),
            stall=max(each.seconds for each in self._responses),
            shares=tuple(sorted(map(self.share_of, self._containers), reverse=True)),
        )
