"""Recordings from earlier versions can be read completely. Only an exact replay may need the old version."""

import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.cli.main import run
from gossip.recording.framing import RecordingError
from gossip.recording.recording import decode_recording
from tests.support.releases import LAST_RELEASE

FILES = sorted((Path(__file__).parent / "files").glob("recording-*.recording"))


@pytest.fixture(params=FILES, ids=lambda path: path.stem)
def file(request) -> Path:
    return request.param


def expected_facts(file: Path) -> dict[str, object]:
    """Return the facts that the version which wrote the recording reported about it."""
    return json.loads(file.with_suffix(".json").read_text())


def test_final_members_match_those_of_the_recorded_agent(file, capsys):
    assert run(["record", "members", "--format=json", str(file)]) == 0
    assert json.loads(capsys.readouterr().out)["members"] == expected_facts(file)["members"]


def test_recording_starts_with_only_the_local_member(file, capsys):
    assert run(["record", "members", "--start", "--format=json", str(file)]) == 0
    (me,) = json.loads(capsys.readouterr().out)["members"]
    assert (me["name"], me["status"]) == ("web-1", "alive")
    assert "version" not in me["tags"]  # which it got later


def test_recording_contains_every_input(file, capsys):
    recording = decode_recording(file.read_bytes())
    steps = list(recording.steps())
    assert {"receive_packet", "handle_timeout", "merge_remote_state", "set_tags"} <= {
        step.verb for step in steps
    }
    assert "3" in {step.arguments["tags"].get("version") for step in steps if step.verb == "set_tags"}
    assert run(["record", "show", str(file)]) == 0
    assert "set_tags tags={" in capsys.readouterr().out


def test_recording_explains_why_the_member_failed(file, capsys):
    (name,) = (row["name"] for row in expected_facts(file)["members"] if row["status"] == "failed")
    assert run(["record", "explain", "--format=json", str(file), name]) == 0
    events = json.loads(capsys.readouterr().out)["events"]
    assert (events[0]["event"], events[-1]["event"]) == ("suspected", "failed")
    if decode_recording(file.read_bytes()).format > 1:  # format 1 records only the reports of other members
        live = expected_facts(file)["explain"]["events"]
        assert [event["event"] for event in events] == [event["event"] for event in live]
        for field in ("said_by", "suspected_first_by", "confirmed_by", "timeout", "local_health"):
            assert [event["evidence"][field] for event in events] == [
                event["evidence"][field] for event in live
            ]


def test_recording_of_the_last_release_replays_exactly(capsys):
    assert (
        run(["sim", "replay-recording", str(FILES[0].with_name(f"recording-{LAST_RELEASE}.recording"))]) == 0
    )
    assert "the final state and every effect match" in capsys.readouterr().out


def test_an_exact_replay_reaches_the_recorded_state_or_names_the_version_that_does(file, capsys):
    failed = run(["sim", "replay-recording", str(file)])
    said = capsys.readouterr()
    assert decode_recording(file.read_bytes()).writer in said.err if failed else "the final state" in said.out


@given(st.data())
def test_corrupted_recording_is_either_read_or_rejected(data):
    content = bytearray(data.draw(st.sampled_from(FILES)).read_bytes())
    for _ in range(data.draw(st.integers(1, 3))):
        content[data.draw(st.integers(0, len(content) - 1))] = data.draw(st.integers(0, 255))
    with suppress(RecordingError):
        recording = decode_recording(bytes(content))
        recording.first_table()
        assert all(recording.steps())
