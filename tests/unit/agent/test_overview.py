"""The figures of a member's row, which ``gossip top`` and the dashboard show."""

from gossip.agent.diagnosis.overview import member_row
from gossip.ipc.overview_bodies import ActiveSuspicion
from gossip.system.wall_clock import WallClock
from tests.unit.serf.harness import Rig


def test_row_has_the_median_round_trip_in_microseconds_and_times_in_unix_milliseconds():
    rig = Rig(members=["n1", "n2", "n3", "n4"])
    rig.quiet()
    rig.member("n1").rtts = (0.009, 0.002, 0.001)
    rig.advance(5)
    rig.suspect("n1")
    clock = WallClock(rig.now + 2, wall=107)
    row = member_row(rig.member("n1"), rig.node.swim.view.suspicions["n1"], clock)
    assert (row.round_trip, row.since) == (2000, 100_000)
    assert row.suspicion == ActiveSuspicion("n99", (), needed=2, since=105_000, deadline=129_000)
