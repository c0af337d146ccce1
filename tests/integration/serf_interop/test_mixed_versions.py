"""Changes spread in both directions between this version, the last release, and Serf."""

import signal
import time

import pytest

from gossip.ipc.client import Client
from gossip.swim.config import SwimConfig
from tests.compat.versions import GOSSIP, agree, program_of
from tests.support.agents import OURS, SERF
from tests.support.releases import LAST_RELEASE
from tests.support.waiting import eventually

KEY = "-encrypt=AAECAwQFBgcICQoLDA0ODw=="

pytestmark = [pytest.mark.serf, pytest.mark.needs("history"), pytest.mark.timeout(180)]


def test_tags_events_and_leaves_of_every_version_reach_every_other(cluster, tmp_path):
    released = program_of(LAST_RELEASE, tmp_path / "released")
    programs = {"ours-1": OURS, "released-1": released, "serf-1": SERF}
    programs |= {name.replace("1", "2"): program for name, program in programs.items()}
    for name, program in programs.items():
        seeds = [f"-join={agent.host}" for agent in cluster.all]
        cluster.start(program, name, KEY, f"-event-handler=user=cat >> {tmp_path / name}.events", *seeds)
    staying, leaving = cluster.all[:3], cluster.all[3:]

    for agent in leaving:
        assert agent.run("tags", "-set", "release=2").returncode == 0
        assert agent.run("event", "-coalesce=false", "deploy", agent.name).returncode == 0
    eventually(lambda: agree(cluster.all), GOSSIP, "the same tags everywhere")
    files = [tmp_path / f"{name}.events" for name in programs]
    senders = sorted(agent.name for agent in leaving)
    eventually(
        lambda: all(file.exists() and sorted(file.read_text().split()) == senders for file in files),
        GOSSIP,
        "each event once on every member",
    )

    for agent in leaving:
        agent.signal(signal.SIGINT)
        assert agent.wait(GOSSIP) == 0
    expected = {agent.name: "alive" for agent in staying} | {agent.name: "left" for agent in leaving}
    eventually(lambda: all(agent.statuses() == expected for agent in staying), GOSSIP, "three to have left")
    for agent in staying:  # a deploy's poll has a field that Serf does not know
        with Client(agent.rpc) as client:
            assert {member.name for member in client.notable_members()} == expected.keys()


@pytest.mark.system
def test_serf_and_the_last_release_rejoin_after_swim_has_forgotten_their_leave(cluster, tmp_path):
    seed = cluster.start(OURS, "seed", "-profile=local")
    witness = cluster.start(SERF, "witness", f"-join={seed.host}")
    returning = {}
    for name, program in {"serf": SERF, "released": program_of(LAST_RELEASE, tmp_path / "released")}.items():
        snapshot = [f"-snapshot={tmp_path / name}.snap", "-rejoin"]
        returning[name] = [f"-join={seed.host}"]
        returning[f"{name}-snapshot"] = snapshot
        cluster.start(program, name, f"-join={seed.host}")
        cluster.start(program, f"{name}-snapshot", f"-join={seed.host}", *snapshot)
    old = cluster.all[2:]
    for agent in old:  # Serf's next run then starts below its last incarnation
        assert agent.run("tags", "-set", "run=1").returncode == 0
    eventually(lambda: agree(cluster.all), what="the same tags everywhere")
    for agent in old:
        agent.signal(signal.SIGINT)
    for agent in old:
        assert agent.wait(GOSSIP) == 0
    time.sleep(SwimConfig.local().gossip_to_the_dead + 5)  # no command shows SWIM's own table

    # From a snapshot, Serf sends a join intent only if its contact lists it as left. A restarted Serf agent
    # does not, and would then show that member as leaving for ever.
    new = []
    for each in sorted(old, key=lambda agent: agent.name != "serf-snapshot"):
        new.append(cluster.start(each.program, each.name, *returning[each.name], host=each.host))
        eventually(lambda: seed.members()[new[-1].name].status == "alive", what=f"the return of {each.name}")
    eventually(lambda: agree([seed, witness, *new]), 90, "all members to be alive again")
