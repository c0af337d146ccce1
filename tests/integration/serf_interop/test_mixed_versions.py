"""Changes spread in both directions between this version, releases with slower gossip, and Serf."""

import signal

import pytest

from tests.compat.versions import GOSSIP, agree, program_of
from tests.support.agents import OURS, SERF
from tests.support.releases import LAST_RELEASE, releases_since
from tests.support.waiting import eventually

EARLIER_RELEASES = [pytest.param(commit, marks=pytest.mark.soak) for commit in releases_since("2a400aa")[:-1]]
KEY = "-encrypt=AAECAwQFBgcICQoLDA0ODw=="

pytestmark = [pytest.mark.serf, pytest.mark.needs("history"), pytest.mark.timeout(180)]


@pytest.mark.parametrize("version", [LAST_RELEASE, *EARLIER_RELEASES])
def test_tags_events_and_leaves_of_every_version_reach_every_other(cluster, tmp_path, version):
    released = program_of(version, tmp_path / "released")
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
