"""Shows recorded exchanges to `ErrorRates`, as responses to ``show stat``."""

from collections import Counter

from gossip.deploy_host.real_host import run_blocking
from lb.haproxy.api import show_stat
from lb.policy.error_rate import ErrorRates
from lb.policy.view import ServerName, WorkerIdentity, WorkerView
from tests.support.exchanges.table import COLUMNS, ROWS, Increases

A, B = ServerName("web", "a"), ServerName("web", "b")


class Replay:
    def __init__(self, *earlier: Increases) -> None:
        self.rates, self.now = ErrorRates(), 0.0
        self._pid, self._counters = 1, Counter[str]()
        self.poll(*earlier)

    def poll(self, *steps: Increases) -> None:
        for step in steps:
            self._counters.update(step)
        rows = [("# pxname", "svname", "status", "type", *COLUMNS)]
        for name, short in ROWS.items():
            cells = (str(self._counters[f"{short}.{column}"]) for column in COLUMNS)
            rows.append(("web", name, "UP", "1" if name == "BACKEND" else "2", *cells))
        parsed = run_blocking(show_stat.parse("\n".join(map(",".join, rows))))
        self.rates.observe(WorkerView(WorkerIdentity(self._pid, 0), self.now, *parsed))

    def reload(self) -> None:
        self._pid += 1
        self._counters.clear()
