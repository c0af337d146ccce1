"""Tests the commands against a gossip agent, and compares their output with that of Serf's CLI."""

import base64
import re

import pytest

from tests.support import forked
from tests.support.agents import OURS, SERF, agents
from tests.support.waiting import TIMEOUT, Retry, eventually

KEY_CHANGES = ("install", "use", "remove")


START = (OURS, "o1", "-tag=role=web", "-log-level=debug", "-profile=local")


@pytest.fixture(scope="module")
def agent(tmp_path_factory):
    """Start an agent for all tests to share. No test may depend on its tags or stop it."""
    with agents(tmp_path_factory.mktemp("agent")) as started:
        yield started.start(*START)


def test_gossip_agent_responds_to_every_command(cluster):
    agent = cluster.start(*START)
    assert agent.run("members").stdout == f"o1  {agent.host}:7946  alive  role=web\n"
    assert "agent:\n\tname = o1\n" in agent.run("info").stdout
    assert agent.run("tags", "-set=role=db").stdout == "Successfully updated agent tags\n"
    eventually(lambda: agent.members()["o1"].tags == {"role": "db"}, what="the tag to change")
    assert agent.run("force-leave", "nobody").returncode == 0
    assert agent.run("join", f"{agent.host}9").returncode == 1
    assert agent.run("members", "-status=(").returncode == 1
    assert agent.run("leave").stdout == "Graceful leave complete\n"
    assert agent.wait(TIMEOUT) == 0


@pytest.mark.serf
@pytest.mark.parametrize("words", [("members",), ("members", "-detailed"), ("members", "-name=x")])
def test_serf_cli_prints_the_same_output_for_a_gossip_agent(agent, words):
    ours, serfs = (agent.run(*words, client=client) for client in (OURS, SERF))
    assert (ours.returncode, ours.stdout) == (serfs.returncode, serfs.stdout)


@pytest.mark.serf
@pytest.mark.parametrize(
    "words",
    [
        ("event", "deploy"),
        ("event", "-coalesce=false", "deploy", "v2"),
        ("query", "-timeout=10ms", "load"),
        ("query", "-timeout=10ms", "-no-ack", "load", "payload"),
        ("query", "-timeout=10ms", "-format=json", "load"),
        ("query", "-timeout=10ms", "-node=elsewhere", "load"),
        ("query", "-timeout=10ms", "-tag=role=^w", "load"),
        ("query", "-timeout=10ms", "-relay-factor=1", "load"),
    ],
)
def test_events_and_queries_print_the_same_from_either_command_line(agent, words):
    """The only member acknowledges its own query as it sends it, so the timeout cannot cut the ack off.

    Only Serf's command is repeated. It may drop an ack that it reads together with the end of the query.
    """
    ours = agent.run(*words, client=OURS)
    for attempt in Retry():
        with attempt:
            serfs = agent.run(*words, client=SERF)
            assert (ours.returncode, ours.stdout) == (serfs.returncode, serfs.stdout)


@pytest.mark.serf
@pytest.mark.parametrize(
    "words", [("keys", "-list"), *(("keys", f"-{what}=AAAAAAAAAAAAAAAAAAAAAA==") for what in KEY_CHANGES)]
)
def test_key_changes_fail_alike_where_nothing_is_encrypted(agent, words):
    ours, serfs = (agent.run(*words, client=client) for client in (OURS, SERF))
    assert ours.returncode == serfs.returncode == 1
    assert (ours.stdout + ours.stderr).split() == serfs.stdout.split()


def test_a_new_key_is_32_random_bytes():
    first, second = (forked.run([*OURS, "keygen"], 30).stdout for _ in "ab")
    assert len(base64.b64decode(first)) == 32
    assert first != second


@pytest.mark.serf
@pytest.mark.parametrize("words", [("rtt", "o1"), ("rtt", "o1", "o2"), ("rtt", "o2"), ("rtt", "o1", "o1")])
def test_round_trips_print_the_same_from_either_command_line(agent, words):
    ours, serfs = (agent.run(*words, client=client) for client in (OURS, SERF))
    assert ours.returncode == serfs.returncode
    assert ours.stdout + ours.stderr == serfs.stdout


@pytest.mark.serf
@pytest.mark.parametrize(
    "words",
    [
        ("query", "-timeout=10ms", "-format=xml", "load"),
        ("join", "-replay", "127.0.0.1:1"),
        ("force-leave", "-prune", "nobody"),
        ("tags", "-set", "role=db", "-delete", "nothing"),
        ("info", "-format=json"),
    ],
)
def test_more_flags_print_the_same_from_either_command_line(agent, words):
    ours, serfs = (agent.run(*words, client=client) for client in (OURS, SERF))
    assert bool(ours.returncode) == bool(serfs.returncode)
    if ours.returncode:
        assert ours.stderr
    else:
        assert _without_counts(ours.stdout) == _without_counts(serfs.stdout)


@pytest.mark.system
@pytest.mark.serf
def test_reachability_flags_print_the_same_from_either_command_line(agent):
    ours, serfs = (agent.run("reachability", "-verbose", client=client) for client in (OURS, SERF))
    assert ours.returncode == serfs.returncode == 0
    assert "\tAck from 'o1'\n" in ours.stdout
    assert _without_counts(ours.stdout) == _without_counts(serfs.stdout)


def _without_counts(text: str) -> str:
    return re.sub(r"\d[\d.]*", "N", text)
