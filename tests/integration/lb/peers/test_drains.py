"""Operator drain records: the latest wins, their number is limited, and malformed messages are rejected."""

import msgspec
import pytest

from gossip.errors import RemoteProtocolError
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.peers import drain_store as store
from lb.peers.drain_store import DrainRecord, DrainStore, FullError, decode_records


@pytest.fixture
def kept(tmp_path) -> DrainStore:
    return DrainStore(ConfigFile(tmp_path / "haproxy.cfg", Validator()))


def test_latest_record_wins_regardless_of_arrival_order(kept):
    on, off = DrainRecord(b"web-1", True, 1), DrainRecord(b"web-1", False, 2)
    kept.merge([on])
    assert kept.members == {"web-1": 1}
    kept.merge([off])
    kept.merge([on])
    assert kept.members == {}


def test_drain_with_a_future_timestamp_can_be_undone(kept):
    kept.merge([DrainRecord(b"web-1", True, 2**53 - 2)])
    kept.merge([kept.new_record("web-1", is_on=False)])
    assert kept.members == {}


def test_drains_survive_a_restart_with_non_utf8_names(kept, tmp_path):
    kept.merge([kept.new_record("web-\udcff", is_on=True)])
    kept.save(kept.records)
    later = DrainStore(ConfigFile(tmp_path / "haproxy.cfg", Validator()))
    later.load()
    assert later.members == kept.members
    assert later.members.keys() == {"web-\udcff"}


def test_only_the_oldest_undrain_is_dropped_at_the_limit(kept, monkeypatch):
    monkeypatch.setattr(store, "MAX_DRAINS", 2)
    kept.merge([DrainRecord(b"a", False, 1), DrainRecord(b"b", True, 2), DrainRecord(b"c", True, 3)])
    assert kept.members.keys() == {"b", "c"}
    with pytest.raises(FullError, match="2 servers are drained already"):
        kept.merge([DrainRecord(b"d", True, 4)])
    kept.merge([DrainRecord(b"c", False, 5)])


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xc1",
        b"\x91" * 5000,
        msgspec.msgpack.encode([[b"", True, 1]]),
        msgspec.msgpack.encode([[b"x" * (store.MAX_NAME_BYTES + 1), True, 1]]),
        msgspec.msgpack.encode([[b"x", True, 2**53]]),
        msgspec.msgpack.encode([[b"x", True, -1]]),
    ],
)
def test_malformed_message_is_rejected(payload):
    with pytest.raises(RemoteProtocolError):
        decode_records(payload)


def test_a_drain_without_room_does_not_discard_the_rest_of_its_message(kept, monkeypatch):
    monkeypatch.setattr(store, "MAX_DRAINS", 2)
    kept.merge([DrainRecord(b"a", True, 1), DrainRecord(b"b", True, 2)])
    with pytest.raises(FullError, match="no room for 'd'"):
        kept.merge([DrainRecord(b"c", True, 3), DrainRecord(b"d", True, 4), DrainRecord(b"a", False, 5)])
    assert kept.members.keys() == {"b", "c"}


def test_a_file_with_too_many_drains_is_reported(kept, monkeypatch):
    monkeypatch.setattr(store, "MAX_DRAINS", 1)
    kept.save([DrainRecord(b"a", True, 1), DrainRecord(b"b", True, 2)])
    with pytest.raises(FullError, match="no room for 'b'"):
        kept.load()
