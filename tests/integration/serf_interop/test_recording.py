"""Records a live agent in a mixed cluster with Serf, and checks that the replay has the same member table."""

import json
import signal
import sys
from pathlib import Path

import pytest

from gossip.recording.recording import decode_recording
from tests.support import forked
from tests.support.agents import OURS, SERF, Agent, agents
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.serf, pytest.mark.timeout(300)]

TIMEOUT = 40.0

SMALL_WINDOWS = (
    sys.executable,
    "-c",
    "import sys; from functools import partial; from gossip.agent import flight_recorder as record;"
    "record.Recorder = partial(record.Recorder, max_inputs=150);"
    "from gossip.cli.main import main; sys.exit(main())",
)
"""A command that runs our agent with recording windows so small that a test fills several."""


def run_cli(*words: str) -> str:
    done = forked.run([*OURS, *words], 60)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def table(agent: Agent) -> list[dict[str, object]]:
    return json.loads(run_cli("members", "--format=json", f"--rpc-addr={agent.rpc}"))["members"]


def serf_stats(agent: Agent) -> dict[str, str]:
    return json.loads(run_cli("info", "--format=json", f"--rpc-addr={agent.rpc}"))["serf"]


@pytest.mark.parametrize(("program", "windows"), [(OURS, 1), (SMALL_WINDOWS, 2)])
def test_a_recording_of_a_mixed_cluster_replays_to_the_same_member_table(
    program: tuple[str, ...], windows: int, tmp_path: Path
) -> None:
    control, file = tmp_path / "control.sock", tmp_path / "incident.recording"
    with agents(tmp_path) as cluster:
        recorded = cluster.start(
            program, "ours-1", "-record", f"-record-dir={tmp_path}", f"-control={control}", "-tag=role=web"
        )
        others = [
            cluster.start(SERF, "serf-1", "-tag=role=lb"),
            cluster.start(SERF, "serf-2", "-tag=note=two words, ünïcode"),
            cluster.start(OURS, "ours-2"),
        ]
        for agent in others:
            assert agent.run("join", f"{recorded.host}:7946").returncode == 0
        eventually(lambda: len(recorded.statuses()) == 4, TIMEOUT, "four members")

        assert others[0].run("tags", "-set", "version=2").returncode == 0
        assert recorded.run("tags", "-set", "version=3").returncode == 0
        eventually(lambda: recorded.members()["serf-1"].tags.get("version") == "2", TIMEOUT, "Serf's tag")
        eventually(lambda: others[0].members()["ours-1"].tags.get("version") == "3", TIMEOUT, "our tag")
        assert others[1].run("event", "deploy", "v2").returncode == 0
        eventually(lambda: serf_stats(recorded)["event_time"] == "2", TIMEOUT, "the event")
        others[1].signal(signal.SIGKILL)
        others[2].signal(signal.SIGTERM)
        gone = {"serf-2": "failed", "ours-2": "left"}
        eventually(lambda: recorded.statuses() | gone == recorded.statuses(), TIMEOUT, "one failed, one left")

        before = table(recorded)
        run_cli("record", "dump", f"--control={control}", str(file))
        assert table(recorded) == before
        recorded.signal(signal.SIGUSR1)
        eventually(lambda: bool(list(tmp_path.glob("gossip-ours-1-*.recording"))), TIMEOUT, "a second dump")

    for path in (file, *tmp_path.glob("gossip-ours-1-*.recording")):
        replayed = json.loads(run_cli("sim", "replay-recording", "--format=json", str(path)))
        assert replayed["members"] == before
        assert replayed["equal"] is True
        assert len(decode_recording(path.read_bytes()).stretches) == windows
        assert replayed["counters"]["event_time"] == 2
    if program is OURS:  # with small windows, the beginning has been discarded
        trace = run_cli("sim", "replay-recording", "--trace", str(file))
        assert "receives event 'deploy'" in trace
        assert "sees serf-2 failed" in trace
