"""The output and the errors of ``gossip record`` and ``gossip sim replay-recording``."""

import json
import os
import re
import stat
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import msgspec
import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from gossip.cli.commands import cli
from gossip.cli.main import run
from gossip.errors import GossipError
from gossip.recording.framing import pack_row
from gossip.recording.recording import decode_recording, encode_recording
from gossip.wire.codec import encode
from tests.integration.cli.commands_harness import control, http
from tests.support.paths import ROOT
from tests.unit.recording.harness import START, Recorded
from tests.unit.serf.harness import address_of, alive

AT = "2024-11-22T17:45:00Z"


def recorded() -> Recorded:
    made = Recorded()
    names = ("n1", "evil\x1b[2J")
    made.node.receive_packet([encode(alive(name)) for name in names], address_of("n1"), START)
    made.settle()
    made.node.user_event("deploy", b"v2", coalesce=False, now=START)
    made.settle()
    made.advance(8.0)
    return made


@cache
def written() -> bytes:
    return encode_recording(recorded().recorder.snapshot(), AT, START)


@pytest.fixture
def data() -> bytes:
    return written()


@pytest.fixture
def file(tmp_path: Path, data: bytes) -> Path:
    path = tmp_path / "x.recording"
    path.write_bytes(data)
    return path


# --- gossip record dump ---------------------------------------------------------------------------------


def test_a_dump_is_written_to_the_file_named(tmp_path, data, capsys):
    with control(tmp_path / "c", http(data)) as asked:
        assert run(["record", "dump", f"-control={tmp_path}/c", f"{tmp_path}/out"]) == 0
    assert asked[0].startswith(b"POST /v1/record/dump HTTP/1.1\r\n")
    assert (tmp_path / "out").read_bytes() == data
    assert stat.S_IMODE((tmp_path / "out").stat().st_mode) == 0o600
    assert capsys.readouterr().out == f"{tmp_path}/out: {len(data)} bytes\n"


def test_default_dump_name_has_the_node_and_the_time(tmp_path, data, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GOSSIP_CONTROL", "c")
    with control(tmp_path / "c", http(data)):
        assert run(["record", "dump"]) == 0
    assert (tmp_path / "gossip-me-20241122T174500Z.recording").read_bytes() == data


@pytest.mark.parametrize(
    ("answer", "complaint"),
    [
        (
            http(b'{"error": "this agent does not record: x\\u001b"}', "409 Conflict"),
            "rejected the request: this agent does not",
        ),
        (http(b"<html>", "404 Not Found"), "rejected the request: b'<html>'"),
        (http(b"[]", "404 Not Found"), "rejected the request: b'[]'"),
        (http(b"no recording"), "did not send a valid recording: it is not a flight recording"),
        (b"", "Cannot reach the agent at"),
        (b"what?\r\n\r\n", "Cannot reach the agent at"),
    ],
)
def test_failed_dump_request_is_a_one_line_error(tmp_path, capsys, answer, complaint):
    with control(tmp_path / "c", answer):
        assert run(["record", "dump", "--control", f"{tmp_path}/c", f"{tmp_path}/out"]) == 1
    err = capsys.readouterr().err
    assert complaint in err
    assert err.endswith("\n")
    assert err[:-1].isprintable()
    assert not (tmp_path / "out").exists()


def test_missing_control_socket_is_a_one_line_error(tmp_path, capsys):
    assert run(["record", "dump", "--control", f"{tmp_path}/none"]) == 1
    assert capsys.readouterr().err == (
        f"Cannot reach the agent at {tmp_path}/none: no such file or directory. "
        "Is the agent running with the same --control path?\n"
    )


def test_dump_requires_a_control_socket(capsys, monkeypatch):
    monkeypatch.delenv("GOSSIP_CONTROL", raising=False)
    assert run(["record", "dump"]) == 2
    assert "control socket is not set" in capsys.readouterr().err


def test_a_file_that_cannot_be_written_is_one_line(tmp_path, data, capsys):
    out = tmp_path / ("x" * 250)  # it is written under a longer name first
    with control(tmp_path / "c", http(data)):
        assert run(["record", "dump", "--control", f"{tmp_path}/c", str(out)]) == 1
    assert capsys.readouterr().err == f"cannot write {out}: file name too long\n"


# --- gossip sim replay-recording ------------------------------------------------------------------------


def test_replay_shows_members_and_counters_and_confirms_the_match(file, capsys):
    assert run(["sim", "replay-recording", str(file)]) == 0
    out = capsys.readouterr().out
    assert "me, gossip " in out
    assert f"dumped {AT}" in out
    assert re.search(r"^n1 +10\.", out, re.MULTILINE)
    assert "evil\\x1b[2J  10." in out
    assert "packets 1, push_pulls 0" in out
    assert "event_time 2" in out
    assert "the final state and every effect match" in out


def test_a_replay_as_json(file, capsys):
    assert run(["sim", "replay-recording", "-format=json", str(file)]) == 0
    said = json.loads(capsys.readouterr().out)
    assert [row["name"] for row in said["members"]] == ["evil\x1b[2J", "me", "n1"]
    assert said["equal"] is True
    assert said["node"] == "me"
    assert said["counters"]["packets"] == 1


def test_trace_shows_inputs_and_their_effects(file, capsys):
    assert run(["sim", "replay-recording", "--trace", str(file)]) == 0
    out = capsys.readouterr().out
    assert "17:45:00.000000 +0.000000" in out
    assert "17:45:07." in out
    assert "receives 2 messages from" in out
    assert ": Alive, Alive\n" in out
    assert "sees n1 alive\n" in out
    assert "user_event name='deploy' payload=b'v2' coalesce=False\n" in out
    assert "receives event 'deploy' of time 1\n" in out
    assert "\x1b" not in out


@pytest.mark.parametrize("at", ["yesterday", "2024-11-22T17:45:00", "9999-12-31T23:59:59Z"])
def test_trace_works_without_a_valid_dump_time(tmp_path, at, capsys):
    path = tmp_path / "x"
    path.write_bytes(encode_recording(recorded().recorder.snapshot(), at, START))
    assert run(["sim", "replay-recording", "--trace", str(path)]) == 0
    assert "+0.000000" in capsys.readouterr().out


def test_replay_stops_early_with_until(file, capsys):
    assert run(["sim", "replay-recording", "--until", "1.5", str(file)]) == 0
    assert "stopped early: the end was not compared" in capsys.readouterr().out


def test_a_replay_that_differs_fails_with_the_first_difference(tmp_path, data, capsys):
    stretch = decode_recording(data).stretches[0]
    path = tmp_path / "x"
    path.write_bytes(data.replace(stretch.digest, bytes(len(stretch.digest))))
    assert run(["sim", "replay-recording", str(path)]) == 1
    out, err = capsys.readouterr()
    assert "the final state and every effect match" not in out
    assert (
        err == f"replay differs from the recording, which {decode_recording(data).writer} wrote:"
        " the state after window 1 differs from the recorded one\n"
    )


@pytest.mark.parametrize("content", [b"", b"junk", b"\x80\x04\x95cos\nsystem\n"])
def test_invalid_recording_is_a_one_line_error(tmp_path, capsys, content):
    path = tmp_path / "x"
    path.write_bytes(content)
    assert run(["sim", "replay-recording", str(path)]) == 2
    err = capsys.readouterr().err
    assert err.startswith(f"gossip: cannot read recording {path}: it is not a flight recording: ")
    assert err[:-1].isprintable()


def test_a_file_that_cannot_be_read_is_one_line(tmp_path, capsys):
    assert run(["sim", "replay-recording", f"{tmp_path}/none"]) == 2
    assert "does not exist" in capsys.readouterr().err
    os.mkfifo(tmp_path / "pipe")
    assert run(["sim", "replay-recording", f"{tmp_path}/pipe"]) == 2
    assert capsys.readouterr().err == f"gossip: cannot read recording {tmp_path}/pipe: not a regular file\n"


# --- gossip record show, members, explain ---------------------------------------------------------------


def said(capsys, *words: str) -> str:
    assert run(["record", *words]) == 0
    return capsys.readouterr().out


def test_a_recording_is_listed_with_what_happened_to_members(file, capsys):
    out = said(capsys, "show", str(file))
    assert out.startswith("me, gossip ")
    assert (
        "17:45:00.000000 +0.000000           1 receives 2 messages from 10.0.0.1:7946: Alive, Alive\n" in out
    )
    assert "sees evil\\x1b[2J alive\n" in out
    assert "user_event name='deploy'" in out
    assert "+0.000000" in out
    assert "+7." in out
    assert "+7." not in said(capsys, "show", "--until", "5", str(file))


def test_show_filters_by_member(file, capsys):
    _, call, *events = said(capsys, "show", "--member", "n1", str(file)).splitlines()
    assert "receives 2 messages" in call
    assert events[0].strip() == "sees n1 alive"
    assert not any("evil" in event or "deploy" in event for event in events)


def test_until_applies_together_with_a_member_filter(file, capsys):
    whole = said(capsys, "show", "--member=n1", str(file)).splitlines()
    assert len(whole) > 3
    assert said(capsys, "show", "--member=n1", "--until=0", str(file)).splitlines() == whole[:3]


@pytest.mark.parametrize("output_format", ["text", "json"])
def test_until_and_start_apply_to_the_members_in_each_format(output_format, file, capsys):
    def statuses(*flags):
        shown = said(capsys, "members", f"--format={output_format}", *flags, str(file))
        return re.findall("alive|failed", shown)

    assert "failed" in statuses()
    assert statuses("--until=0") == ["alive"] * 3
    assert statuses("--start") == statuses("--start", "--until=5") == ["alive"]


def test_the_members_are_shown_as_they_were_at_any_time(file, capsys):
    assert said(capsys, "members", "--start", str(file)).split()[0] == "me"
    assert re.findall("^[a-z0-9]+", said(capsys, "members", str(file)), re.MULTILINE) == ["evil", "me", "n1"]
    rows = json.loads(said(capsys, "members", "--format=json", "--until=0", str(file)))["members"]
    assert [row["name"] for row in rows] == ["evil\x1b[2J", "me", "n1"]


def test_record_explain_has_the_format_of_gossip_explain(file, capsys):
    out = said(capsys, "explain", str(file), "n1")
    assert out.startswith("n1 has failed, according to me.\n2024-11-22T17:45:0")
    assert "suspected by me (this agent), whose probe got no answer" in out
    events = json.loads(said(capsys, "explain", "--format=json", str(file), "n1"))["events"]
    assert [event["event"] for event in events] == ["suspected", "failed"]
    assert run(["record", "explain", str(file), "nobody"]) == 1
    assert "has no member nobody" in capsys.readouterr().err


def test_a_recording_of_another_core_names_the_version_to_replay_it_with(tmp_path, capsys, data):
    path = tmp_path / "x"
    path.write_bytes(data.replace(b"\xacLamportClock", b"\xacLamportWatch"))
    assert run(["sim", "replay-recording", str(path)]) == 1
    writer = decode_recording(path.read_bytes()).writer
    assert f"use {writer}, which wrote the recording" in capsys.readouterr().err
    assert said(capsys, "members", str(path))


COMMANDS = (
    ["record", "show"],
    ["record", "members"],
    ["record", "explain"],
    ["sim", "replay-recording", "--trace"],
)


@given(st.data())
def test_a_broken_file_is_one_line_for_every_command(data):
    """The file has corrupted bytes, or is truncated."""
    content = bytearray(written())
    for _ in range(data.draw(st.integers(0, 3))):
        content[data.draw(st.integers(0, len(content) - 1))] = data.draw(st.integers(0, 255))
    command = data.draw(st.sampled_from(COMMANDS))
    with TemporaryDirectory() as folder:
        path = Path(folder, "x")
        path.write_bytes(content[: data.draw(st.integers(0, len(content)) | st.just(len(content)))])
        result = CliRunner().invoke(cli, [*command, str(path), *(["n1"] if command[1] == "explain" else [])])
    assert result.exception is None or isinstance(result.exception, GossipError | SystemExit)
    assert str(result.exception).isprintable()


@pytest.mark.parametrize(
    "row", [[8, [["method", 1, ["mapping"]]], {}], [0, [], b"10.0.0.2", 7946, 1.0], [1, 2**64 - 1], [[[]]]]
)
def test_a_row_of_wrong_types_is_one_line(tmp_path, capsys, data, row):
    fields = msgspec.msgpack.decode(data)
    fields["stretches"][0]["inputs"] = pack_row(row)
    path = tmp_path / "x"
    path.write_bytes(msgspec.msgpack.encode(fields))
    for command in (["record", "show"], ["sim", "replay-recording", "--trace"]):
        assert run([*command, str(path)]) in (1, 2)
        err = capsys.readouterr().err
        assert "input 1 " in err
        assert err[:-1].isprintable()


# --- the how-to -------------------------------------------------------------------------------------------


def test_the_how_to_names_commands_and_flags_that_exist():
    page = ROOT / "docs/howto/record-an-incident.md"
    lines = re.findall(
        r"^gossip ((?:agent|record dump|sim replay-recording)) (.*)$", page.read_text(), re.MULTILINE
    )
    assert len(lines) >= 6
    for words, rest in lines:
        command, context = cli, click.Context(cli, **cli.context_settings)
        for word in words.split():
            command = command.get_command(context, word)
            context = click.Context(command, parent=context)
        params = command.get_params(context)
        known = {flag for param in params for flag in param.opts}
        assert set(re.findall(r"--[a-z-]+", rest)) <= known, (words, rest)


def test_trace_keeps_the_json_output_valid(file, capsys):
    assert run(["sim", "replay-recording", "--trace", "--format=json", str(file)]) == 0
    assert json.loads(capsys.readouterr().out)["equal"]
