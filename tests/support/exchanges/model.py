"""A model of HAProxy's statistics, for tests with more traffic than a recording has.

It shares no constant with the product. ``test_statistics_model.py`` compares it with the real HAProxy.
"""

from collections import Counter, defaultdict
from math import ceil

SAMPLES = 512
"""HAProxy's ``TIME_STATS_SAMPLES``. Its manual says 1,024."""
COUNTERS = ("stot", "dreq", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_5xx")
FRONTEND, BACKEND, NO_ROUTE = ("http", "FRONTEND", 0), ("web", "BACKEND", 1), ("no:route", "BACKEND", 1)


class Average:
    """A server's ``rtime``, with the integer arithmetic of HAProxy's ``swrate_add_dynamic``."""

    def __init__(self):
        self._sum, self._headers = 0, Counter()  # by thread group

    def begin(self, group=0):
        self._headers[group] += 1

    def end(self, milliseconds, group=0):
        self._sum += milliseconds - (ceil(self._sum / SAMPLES) if self._headers[group] > SAMPLES else 0)

    @property
    def milliseconds(self):
        return ceil(self._sum / min(self._headers.total() or 1, SAMPLES))


class Statistics:
    """One worker with the backend ``web``. Each request has its own connection."""

    def __init__(self):
        self.counts, self._averages = defaultdict(Counter), defaultdict(Average)
        self.requests = 0

    def send(self, where, status, count, milliseconds=10, is_denied=False, group=0):
        """Count responses of the server `where`, or HAProxy's own in a frontend or a backend."""
        is_server = isinstance(where, str)
        self.requests += count
        for row in {FRONTEND, BACKEND, ("web", where, 2)} if is_server else {FRONTEND, where}:
            added = {"stot": count, f"hrsp_{status // 100}xx": count, "dreq": count * is_denied}
            self.counts[row].update(added)
        for _ in range(count if is_server else 0):
            self._averages[where].begin(group)
            self._averages[where].end(milliseconds, group)

    def table(self, servers, down=()):
        """Return the response to ``show stat``."""
        lines = [f"# pxname,svname,type,status,scur,rtime,{','.join(COUNTERS)}"]
        for row in (FRONTEND, BACKEND, NO_ROUTE, *(("web", name, 2) for name in servers)):
            status, average = "DOWN" if row[1] in down else "UP", self._averages[row[1]].milliseconds
            counts = (self.counts[row][name] for name in COUNTERS)
            lines.append(",".join(map(str, (*row, status, 0, average, *counts))))
        return "\n".join(lines)
