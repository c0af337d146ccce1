"""Tests user events, queries, key rotation and name conflicts in a mixed cluster of Serf and our agents."""

import base64
import json
import re

import pytest

from tests.support.agents import OURS, SERF, agents
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.serf

AES_128, AES_256 = (base64.b64encode(bytes(range(size))).decode() for size in (16, 32))
NEXT_KEY = base64.b64encode(bytes(32)).decode()
SETTINGS = {
    "plain": [],
    "AES-256": [f"-encrypt={AES_256}"],
}
ANSWER = "-event-handler=query:load=printf 'load of %s' $SERF_SELF_NAME; cat"


@pytest.fixture
def start(tmp_path):
    """Return a function that starts two of our agents and two Serf agents, which log user events to files."""

    def cluster(*options, keyring=()):
        members = {}
        for name, program in (("o1", OURS), ("s1", SERF), ("o2", OURS), ("s2", SERF)):
            heard = f"-event-handler=user:deploy=cat >> {tmp_path / name}.heard"
            seeds = [f"-join={members['o1'].host}"] if members else []
            tags = [f"-tag=kind={name[0]}"]
            file = tmp_path / f"{name}.keyring"
            file.write_text(json.dumps(keyring))
            keys = [f"-keyring-file={file}"] if keyring else []
            members[name] = started.start(program, name, *options, *keys, *tags, ANSWER, heard, *seeds)
        for agent in members.values():
            eventually(
                lambda a=agent: set(a.statuses().values()) == {"alive"}, 20, f"{agent.name} to be joined"
            )
            eventually(lambda a=agent: len(a.statuses()) == 4, 20, f"{agent.name} to know all")
        return members

    with agents(tmp_path) as started:
        yield cluster


def run_query(agent, *words, of):
    """Run a query until all members in `of` respond. Repeat it if a member is missed or slow."""
    for seconds in (0.5, 2, 8, 20):
        done = agent.run("query", "-format=json", f"-timeout={seconds}s", *words)
        assert done.returncode == 0, done.stdout + done.stderr
        answered = json.loads(done.stdout)
        if set(answered["Acks"] or ()) == of == set(answered["Responses"]):
            return answered["Responses"]
    raise AssertionError(f"{agent.name} asked {words} of {of} and heard {answered}")


def rotate(agent, change):
    """Apply a key change, retrying in case gossip missed a member. Key changes are idempotent."""
    eventually(lambda: agent.run("keys", change).returncode == 0, 30, f"{change} on all members")


@pytest.mark.parametrize(
    "setting",
    [pytest.param(s, marks=() if s == "AES-256" else pytest.mark.system) for s in SETTINGS],
)
def test_events_and_queries_work_in_both_directions(start, setting, tmp_path):
    members = start(*SETTINGS[setting])
    everybody = {"o1", "o2", "s1", "s2"}
    for asking in ("o1", "s1"):
        answered = run_query(members[asking], "load", f"from {asking}", of=everybody)
        assert answered == {name: f"load of {name}from {asking}\n" for name in everybody}
        run_query(members[asking], "-tag=kind=^s$", "-node=s2", "-node=o2", "load", of={"s2"})
        run_query(members[asking], "-relay-factor=2", "load", of=everybody)
        eventually(lambda a=asking: members[a].run("reachability").returncode == 0, 30, "all to be reached")
        assert members[asking].run("event", "-coalesce=false", "deploy", asking).returncode == 0
    for name in everybody:
        heard = tmp_path / f"{name}.heard"
        eventually(
            lambda h=heard: h.exists() and sorted(h.read_text().split()) == ["o1", "s1"],
            20,
            f"{name} to hear of both events",
        )


@pytest.mark.parametrize("by", ["o1", pytest.param("s1", marks=pytest.mark.system)])
def test_key_rotation_from_either_implementation_reaches_all_members(start, by):
    members = start(keyring=[AES_128])
    for client in (OURS, SERF):  # both CLIs query the same agent
        listed = members[by].run("keys", "-list", client=client)
        assert re.search(rf"^{re.escape(AES_128)}\s+\[4/4\]$", listed.stdout, re.MULTILINE), listed.stdout
    for change in (f"-install={NEXT_KEY}", f"-use={NEXT_KEY}", f"-remove={AES_128}"):
        rotate(members[by], change)
    listed = members[by].run("keys", "-list")
    assert re.search(rf"^{re.escape(NEXT_KEY)}\s+\[4/4\]$", listed.stdout, re.MULTILINE), listed.stdout
    assert AES_128 not in listed.stdout
    run_query(members["o2"], "load", of={"o1", "o2", "s1", "s2"})
    for agent in members.values():
        assert set(agent.statuses().values()) == {"alive"}


@pytest.mark.system
def test_newer_agent_loses_a_name_conflict_in_a_mixed_cluster(start, tmp_path):
    members = start()
    with agents(tmp_path / "..") as others:
        others._block, others.all = members["o1"].host.rpartition(".")[0], [None] * 10
        second = others.start(OURS, "s1", f"-retry-join={members['o1'].host}")
        others.all = [second]
        assert second.wait(TIMEOUT) == 1
        assert "name conflict lost" in second.log.read_text()
    assert members["o2"].members()["s1"].address == f"{members['s1'].host}:7946"
    assert members["o1"].statuses()["s1"] == "alive"


@pytest.mark.system
def test_serf_keyring_file_is_read_and_rotated(start, tmp_path):
    files = {name: tmp_path / f"{name}.keyring" for name in ("o", "s")}
    for path in files.values():
        path.write_text(json.dumps([AES_256, AES_128]))
    with agents(tmp_path) as started:
        ours = started.start(OURS, "o", f"-keyring-file={files['o']}")
        theirs = started.start(SERF, "s", f"-keyring-file={files['s']}", f"-join={ours.host}")
        eventually(lambda: len(ours.statuses()) == 2, 20, "the join")
        for change in (f"-install={NEXT_KEY}", f"-use={NEXT_KEY}", f"-remove={AES_128}"):
            rotate(theirs, change)
    kept = [json.loads(path.read_text()) for path in files.values()]
    assert kept[0][0] == kept[1][0] == NEXT_KEY
    assert set(kept[0]) == set(kept[1]) == {NEXT_KEY, AES_256}
