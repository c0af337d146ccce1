"""Fuzz targets in the agent: IPC messages, configuration, and the files that the agent stores."""

import os
from functools import cache
from itertools import islice
from pathlib import Path
from random import Random
from tempfile import mkdtemp

from gossip.agent.config.sources import load_config
from gossip.agent.state.key_file import read_key_file
from gossip.agent.state.snapshot_format import NotASnapshotError, read_snapshot
from gossip.agent.state.tags_file import read_tags_file
from gossip.errors import ConfigError, RemoteProtocolError
from gossip.ipc.protocol import ClientConversation, Command, RequestReader
from gossip.recording.framing import RecordingError
from gossip.recording.recorder import Recorder, record
from gossip.recording.recording import decode_recording, encode_recording
from gossip.recording.replay import Replay
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from tests.fuzz.corpus import recorded, stored
from tests.fuzz.target import target

MAX_STEPS = 200


@cache
def folder() -> Path:
    """Return a temporary directory for this process, in /dev/shm if that is writable."""
    return Path(mkdtemp(dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None))


def written(name: str, data: bytes) -> Path:
    """Write `data` to a temporary file and return its path."""
    path = folder() / name
    path.write_bytes(data)
    return path


@target(RemoteProtocolError, seeds=lambda: recorded("rpc", "rpc_cli"))
def ipc_requests(data: bytes) -> None:
    """Parse the requests of an IPC client."""
    reader = RequestReader()
    reader.receive_data(data)
    while reader.next_request() is not None:
        pass


@target(RemoteProtocolError, seeds=lambda: recorded("rpc", "rpc_cli"))
def ipc_answers(data: bytes) -> None:
    """Parse an agent's responses to the IPC commands that have no request body."""
    talk = ClientConversation()
    for command in (Command.MEMBERS, Command.STATS, Command.LEAVE, Command.LIST_KEYS):
        talk.send(command)
    talk.receive_data(data)
    while talk.next_event() is not None:
        pass


@target(NotASnapshotError, seeds=lambda: stored("snapshot-*"))
def snapshots(data: bytes) -> None:
    """Parse a snapshot file."""
    read_snapshot(data, rejoin=True)


@target(ConfigError, seeds=lambda: stored("keyring-*"))
def key_files(data: bytes) -> None:
    """Parse a keyring file."""
    read_key_file(written("keyring", data))


@target(ConfigError, seeds=lambda: stored("tags-*"))
def tags_files(data: bytes) -> None:
    """Parse a tags file."""
    read_tags_file(written("tags", data))


def _recording() -> bytes:
    """Return a short recording made by this version, because older recordings cannot be replayed."""
    node = SerfNode(SerfConfig(), LocalMember("me", bytes((10, 0, 0, 1)), 7946), rng=Random(1), now=0.0)
    recorder = Recorder(node)
    recorded_node = record(node, recorder)
    recorded_node.user_event("deploy", b"x", coalesce=False, now=1.0)
    recorded_node.force_leave("n1", prune=True, now=2.0)
    recorded_node.handle_timeout(3.0)
    return encode_recording(recorder.snapshot(), "2024-11-22T17:45:00Z", 3.0)


@target(RecordingError, seeds=lambda: [_recording(), *stored("*.recording")])
def recordings(data: bytes) -> None:
    """Parse a recording, and replay its first steps."""
    recording = decode_recording(data)
    for _ in islice(recording.steps(), MAX_STEPS):
        pass
    for _ in islice(Replay(recording).run(), MAX_STEPS):
        pass


TOML = b"""node_name = "web-1"
retry_join = ["10.0.0.1", "seeds:7946"]
retry_interval = "15s"
tags = {role = "web"}
encrypt_key = "MDEyMzQ1Njc4OWFiY2RlZg=="
event_handlers = ["user:deploy=/bin/true"]
"""
JSON = b'{"node_name": "web-1", "retry_join": ["10.0.0.1"], "tags": {"role": "web"}, "protocol": 5}'


@target(ConfigError, seeds=lambda: [TOML])
def settings_toml(data: bytes) -> None:
    """Parse a TOML configuration file."""
    load_config({}, [written("settings.toml", data)], {})


@target(ConfigError, seeds=lambda: [JSON])
def settings_json(data: bytes) -> None:
    """Parse a JSON configuration file in Serf's format."""
    load_config({}, [written("settings.json", data)], {})


@target(ConfigError, seeds=lambda: [b"RETRY_JOIN=a,b\0TAGS=role=web\0RETRY_INTERVAL=5s", b"RPC_ADDR=unix:/x"])
def settings_environment(data: bytes) -> None:
    """Parse environment variables, which are separated by zero bytes in `data`."""
    pairs = (os.fsdecode(pair).partition("=") for pair in data.split(b"\0"))
    load_config({}, [], {f"GOSSIP_{name}": value for name, _, value in pairs})
