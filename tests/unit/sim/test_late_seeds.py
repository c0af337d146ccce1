"""A new member does not receive old user events, even if its seed was down when it started."""

import pytest

from gossip.serf.effects import UserEventReceived
from gossip.sim.cluster import Cluster
from gossip.sim.observer import Observer
from tests.unit.sim.harness import advance, cluster_of, until


class Handlers(Observer):
    """Records the user events that each host's event handlers would receive."""

    def __init__(self) -> None:
        self.events = []

    def told(self, host, effects, now):
        self.events += [(host.name, e.event.name) for e in effects if isinstance(e, UserEventReceived)]


def send(cluster: Cluster, name: str) -> None:
    """Make `n1` send the user event `name`."""
    cluster.command(
        cluster.hosts["n1"],
        lambda node, now: node.user_event(name, b"", coalesce=False, now=now),
        f"sends {name}",
    )


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("downtime", [0.0, 3.0, 45.0])
def test_new_member_whose_seed_was_down_receives_no_old_events(downtime, seed):
    handlers = Handlers()
    cluster = cluster_of(3, seed=seed, watched_by=lambda _: (handlers,))
    cluster.command(
        cluster.hosts["n1"],
        lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now),
        "deploys",
    )
    advance(cluster, 5.0)
    cluster.crash(cluster.hosts["n0"])
    new_member = cluster.add("n3")
    cluster.set_seeds(new_member, ["n0"])
    cluster.boot(new_member)
    cluster.rejoin(new_member)
    advance(cluster, downtime)
    cluster.restart(cluster.hosts["n0"], snapshot=True)
    until(cluster, lambda: new_member.node.count_alive() == 4, within=60.0)
    cluster.command(
        cluster.hosts["n1"],
        lambda node, now: node.user_event("again", b"", coalesce=False, now=now),
        "deploys",
    )
    advance(cluster, 60.0)
    assert [event for name, event in handlers.events if name == "n3"] == ["again"]
