"""The cache of member addresses that a restarted load balancer uses as seeds."""

from pathlib import Path

import pytest

from gossip.serf.members import MemberStatus, SerfMember
from gossip.wire.messages import Alive
from lb.peers.cache import (
    MAX_CACHED_PEERS,
    MAX_SEEDS,
    PEER_CACHE_NAME,
    addresses_of,
    read_peer_cache,
    seeds,
    write_peer_cache,
)
from lb.policy.plan import Registration
from lb.state_files.directory import SwapError
from lb.state_files.state_file import MAX_STATE_BYTES


def member(name: str, last: int, status: MemberStatus = MemberStatus.ALIVE, since: float = 0.0) -> SerfMember:
    return SerfMember(
        Alive(1, name, bytes((10, 0, 0, last)), 7946, b"", (1, 5, 2, 2, 5, 4)), status, 1, since
    )


def test_saved_addresses_are_read_back(tmp_path: Path) -> None:
    path = tmp_path / PEER_CACHE_NAME
    assert read_peer_cache(path) == ()
    write_peer_cache(path, ("10.0.0.1:7946", "[fd00::1]:7947"))
    assert read_peer_cache(path) == ("10.0.0.1:7946", "[fd00::1]:7947")
    assert [p.name for p in tmp_path.iterdir()] == [PEER_CACHE_NAME]
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("content", [b"", b"{}", b"[1]", b'["10.0.0.1:79', b"\xff\xfe"])
def test_damaged_file_gives_no_seeds_and_a_warning(
    tmp_path: Path, content: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / PEER_CACHE_NAME).write_bytes(content)
    assert read_peer_cache(tmp_path / PEER_CACHE_NAME) == ()
    assert "cannot read the members of the last run" in caplog.text


@pytest.mark.parametrize(
    ("length", "read"), [(MAX_STATE_BYTES, ("10.0.0.1:7946",)), (MAX_STATE_BYTES + 1, ())]
)
def test_file_size_is_limited(tmp_path: Path, length: int, read: tuple[str, ...]) -> None:
    (tmp_path / PEER_CACHE_NAME).write_bytes(b'["10.0.0.1:7946"]'.rjust(length))
    assert read_peer_cache(tmp_path / PEER_CACHE_NAME) == read


def test_invalid_addresses_are_skipped(tmp_path: Path) -> None:
    bad = ("example.org:1", "10.0.0.1", "10.0.0.1:0", "10.0.0.1:65536", "10.0.0.1:x", "x y/10.0.0.1:7")
    write_peer_cache(tmp_path / PEER_CACHE_NAME, (*bad, "10.0.0.1:" + "9" * 5000, "10.0.0.1:65535"))
    assert read_peer_cache(tmp_path / PEER_CACHE_NAME) == ("10.0.0.1:65535",)


def test_a_link_in_place_of_the_file_is_replaced_not_followed(tmp_path: Path) -> None:
    target = tmp_path / "other"
    target.write_text("precious")
    (tmp_path / PEER_CACHE_NAME).symlink_to(target)
    write_peer_cache(tmp_path / PEER_CACHE_NAME, ("10.0.0.1:1",))
    assert target.read_text() == "precious"
    assert read_peer_cache(tmp_path / PEER_CACHE_NAME) == ("10.0.0.1:1",)


def test_a_failed_write_leaves_nothing_behind(tmp_path: Path) -> None:
    (tmp_path / PEER_CACHE_NAME).mkdir()
    with pytest.raises(SwapError, match="directory"):
        write_peer_cache(tmp_path / PEER_CACHE_NAME, ("10.0.0.1:1",))
    assert [p.name for p in tmp_path.iterdir()] == [PEER_CACHE_NAME]


def test_alive_members_are_cached_longest_alive_first() -> None:
    members = [
        member("me", 1),
        member("late", 2, since=9.0),
        member("gone", 3, MemberStatus.FAILED),
        member("early", 4, since=1.0),
    ]
    assert addresses_of(members, "me") == ("early/10.0.0.4:7946", "late/10.0.0.2:7946")
    many = [member(f"n{i}", i % 250) for i in range(MAX_CACHED_PEERS + 1)]
    assert len(addresses_of(many, "me")) == MAX_CACHED_PEERS


def claims(*hosts: str) -> list[Registration]:
    return [Registration("web", f"w{i}", host, 80, 1) for i, host in enumerate(hosts)]


def test_seeds_are_cached_members_and_server_hosts_deduplicated_and_limited() -> None:
    old = claims("10.0.0.1", "fd00::1", "10.0.0.1")
    assert seeds(("10.0.0.9:7946",), old) == ("10.0.0.9:7946", "10.0.0.1", "[fd00::1]")
    assert len(seeds((), claims(*(f"10.0.1.{i}" for i in range(MAX_SEEDS + 1))))) == MAX_SEEDS


def test_server_hosts_have_member_names_if_the_cache_has_names(tmp_path: Path) -> None:
    path = tmp_path / PEER_CACHE_NAME
    write_peer_cache(path, addresses_of([member("odd, name", 8), member("web", 9)], "me"))
    expected = ("10.0.0.8:7946", "web/10.0.0.9:7946", "w0/[fd00::1]")
    assert seeds(read_peer_cache(path), claims("fd00::1")) == expected
