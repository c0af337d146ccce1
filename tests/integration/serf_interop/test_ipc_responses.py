"""Sends raw IPC requests to our agent and to Serf, and checks that the responses are identical."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator
from pathlib import Path

import msgpack
import pytest

from gossip.ipc.protocol import RESPONSE_BODIES
from tests.support.agents import OURS, SERF, Agent, agents
from tests.support.waiting import TIMEOUT

SHORT = 10_000_000
"""A short query timeout, in nanoseconds."""
KEY, OTHER = "AAECAwQFBgcICQoLDA0ODw==", "MTIzNDU2Nzg5MDEyMzQ1Ng=="
PORT_IN_JOIN_ERROR = re.compile(r"(?<=Failed to join 127\.0\.0\.1):\d+")
"""Serf 0.10 names the port here, and Serf 0.9 does not."""
REQUESTS = [
    ("handshake", {"Version": 1}),
    ("auth", {"AuthKey": "x"}),
    ("nonsense", None),
    *(("event", {"Name": name, "Payload": b"y", "Coalesce": True}) for name in ("", "x", "x" * 600)),
    ("event", {"Name": "x", "Payload": b"y" * 9000, "Coalesce": True}),
    *(("query", {"Name": name, "Payload": b"x", "Timeout": SHORT}) for name in ("_serf_x", "_serf_ping")),
    ("query", {"Name": "x", "Payload": b"y" * 2000}),
    ("query", {"Name": "x", "FilterTags": {"a": "("}, "Timeout": SHORT}),
    ("query", {"Name": "x", "FilterNodes": ["nobody"], "Timeout": SHORT}),
    ("respond", {"ID": 5, "Payload": b"x"}),
    ("tags", {"Tags": {"a": "b" * 600}}),
    ("tags", {"Tags": {"": "b"}}),
    ("tags", {"DeleteTags": [""]}),
    *(("force-leave", {"Node": node, "Prune": node == "gone"}) for node in ("", "nobody", "gone")),
    *(
        ("stream", {"Type": wanted})
        for wanted in ("", "*", "nonsense", " user", "user:", "user,", "member-join:x", "*:x", "query:a:b")
    ),
    *(("monitor", {"LogLevel": level}) for level in ("", "err", "loud", "warning")),
    ("stop", {"Stop": 99}),
    *(("install-key", {"Key": key}) for key in ("", "###", "AAAA", OTHER, OTHER)),
    *(("use-key", {"Key": key}) for key in ("", "AAAA")),
    *(("remove-key", {"Key": key}) for key in ("", "AAAA", KEY, OTHER)),
    ("list-keys", None),
    *(("get-coordinate", {"Node": node}) for node in ("", "nobody")),
    *(("join", {"Existing": [f"127.0.0.1:{port}" for port in ports]}) for ports in ((), (1,), (1, 2))),
    *(("members-filtered", {"Status": status}) for status in ("(", "fail.*", "live")),
]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Agent]]:
    """One of our agents and one Serf agent, configured identically except for the address."""
    folder: Path = tmp_path_factory.mktemp("pair")
    with agents(folder) as started:
        files = {OURS: folder / "ours.json", SERF: folder / "serfs.json"}
        for file in files.values():
            file.write_text(f'["{KEY}"]')
        yield [started.start(program, "c1", f"-keyring-file={file}") for program, file in files.items()]


def responses_to(agent: Agent, command: str, body: object) -> list[object]:
    """Send a request on a new connection and return the responses. None marks a closed connection."""
    sent = [{"Command": "handshake", "Seq": 1}, {"Version": 1}, {"Command": command, "Seq": 2}]
    with socket.create_connection((agent.host, 7373), 20) as connection:
        connection.sendall(b"".join(map(msgpack.packb, [*sent, *([] if body is None else [body])])))
        reader = msgpack.Unpacker(raw=False)
        found: list[object] = []
        while len(found) < (3 if command in RESPONSE_BODIES else 2):
            data = connection.recv(65536)
            if not data:
                return [*found, None]
            reader.feed(data)
            found += reader
    return found[: 3 if command in RESPONSE_BODIES else 2]


@pytest.mark.serf
@pytest.mark.parametrize(("command", "body"), REQUESTS, ids=lambda value: str(value)[:40])
def test_response_matches_serf(pair: list[Agent], command: str, body: object) -> None:
    ours, serfs = (responses_to(agent, command, body) for agent in pair)
    if command == "join":
        serfs[1]["Error"] = PORT_IN_JOIN_ERROR.sub("", serfs[1]["Error"])
    assert ours == serfs


@pytest.mark.serf
def test_leave_is_answered_and_ends_the_connection(cluster) -> None:
    for program in (OURS, SERF):
        agent = cluster.start(program, "c1")
        assert responses_to(agent, "leave", None) == [{"Error": "", "Seq": 1}, {"Error": "", "Seq": 2}]
        assert agent.wait(TIMEOUT) == 0
