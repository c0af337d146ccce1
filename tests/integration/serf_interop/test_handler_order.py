"""Checks that the same handler scripts see member events in the same order under Serf and under our agent."""

import signal

import pytest

from tests.support.agents import OURS, SERF
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.serf]

SCRIPT = """
grep -q '^web' || exit 0
cd "$(dirname "$0")"
echo "$1 starts $SERF_EVENT" >>"$SERF_SELF_NAME.order"
until [ -e go ]; do sleep 0.05; done
echo "$1 ends $SERF_EVENT" >>"$SERF_SELF_NAME.order"
"""
EXPECTED = [
    f"{handler} {phase} {kind}"
    for kind in ("member-join", "member-leave")
    for handler in ("first", "second")
    for phase in ("starts", "ends")
]


def test_a_leave_does_not_overtake_a_slow_join(cluster, tmp_path):
    script = tmp_path / "handler.sh"
    script.write_text(SCRIPT)
    handlers = (
        f"-event-handler=member-leave,member-join=sh {script} first",
        f"-event-handler=sh {script} second",
        "-event-handler=query:ping=echo pong",
    )
    serf = cluster.start(SERF, "serf", *handlers)
    ours = cluster.start(OURS, "ours", *handlers, f"-join={serf.host}")

    def orders():
        files = [tmp_path / f"{agent.name}.order" for agent in (serf, ours)]
        return [file.read_text().splitlines() if file.exists() else [] for file in files]

    try:
        web = cluster.start(OURS, "web", f"-join={serf.host}", f"-join={ours.host}")
        eventually(lambda: all(orders()), what="both agents to start on the join")
        web.signal(signal.SIGINT)
        eventually(lambda: ours.statuses()["web"] == serf.statuses()["web"] == "left", what="the leave")
        # A slow member event does not delay another handler's query. These seconds also outlast coalescing.
        eventually(lambda: "pong" in ours.run("query", "-node=ours", "-timeout=3s", "ping").stdout)
        assert orders() == [EXPECTED[:1]] * 2
    finally:
        (tmp_path / "go").touch()
    eventually(lambda: all(len(order) >= len(EXPECTED) for order in orders()), what=lambda: f"{orders()}")
    assert orders() == [EXPECTED] * 2
