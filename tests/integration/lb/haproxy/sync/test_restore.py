"""Restoring the server list from the files that the previous run left."""

from pathlib import Path

import pytest

from gossip.serf.members import MemberStatus
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile
from lb.haproxy.files.origin import FileOrigin
from lb.haproxy.process.validate import Validator
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.sync.restore import (
    RestoredServers,
    listed_registrations,
    restore_servers,
    with_unlisted_servers,
)
from lb.policy.plan import MemberFact, PlanConfig, Registration, plan_members
from tests.integration.lb.haproxy.sync.external_changes_harness import command
from tests.support.real_haproxy import HOST

PLAN = PlanConfig(weight_tag="weight")


def render(*servers: tuple[str, str, int, int]) -> bytes:
    facts = [
        MemberFact(
            name, MemberStatus.ALIVE, host, {"role": "backend", "port": str(port), "weight": str(weight)}
        )
        for name, host, port, weight in servers
    ]
    return Renderer(RenderConfig()).render(plan_members(facts, PLAN).plan)


CONTENT = render(("a", "10.0.0.1", 80, 100), ("b", "fd00::1", 81, 7))
CLAIMS = (Registration("web", "a", "10.0.0.1", 80, 100), Registration("web", "b", "fd00::1", 81, 7))


def left(tmp_path: Path, content: bytes | None, good: bytes | None = None) -> RestoredServers:
    for name, data in (("haproxy.cfg", content), (GOOD_NAME, good)):
        if data is not None:
            (tmp_path / name).write_bytes(data)
    return restore_servers(ConfigFile(tmp_path / "haproxy.cfg", Validator()), PlanConfig())


def test_servers_are_restored_from_a_generated_file(tmp_path: Path) -> None:
    assert left(tmp_path, CONTENT) == RestoredServers(FileOrigin.OURS, CLAIMS)


def test_missing_file_restores_no_servers(tmp_path: Path) -> None:
    assert left(tmp_path, None) == RestoredServers(FileOrigin.NOWHERE)


@pytest.mark.parametrize("damaged", [None, b"", CONTENT[:400], CONTENT + b"# edited\n"])
def test_last_known_good_file_is_used_for_a_damaged_or_missing_file(
    tmp_path: Path, damaged: bytes | None
) -> None:
    assert left(tmp_path, damaged, CONTENT) == RestoredServers(FileOrigin.REPAIRABLE, CLAIMS)


def test_servers_added_at_runtime_before_the_file_was_written_are_restored(tmp_path: Path) -> None:
    """A crash in the middle of an update leaves the files in this state."""
    before = render(("a", "10.0.0.1", 80, 100))
    assert left(tmp_path, before, CONTENT) == RestoredServers(FileOrigin.OURS, CLAIMS)


def test_hand_written_file_is_recognised(tmp_path: Path) -> None:
    assert left(tmp_path, b"global\n", b"also foreign\n") == RestoredServers(FileOrigin.FOREIGN)


def test_servers_with_host_names_or_in_unconfigured_tag_backends_are_skipped() -> None:
    config = b"backend web\n    server a example.org:80 id 1\n    server b 10.0.0.1:80 check\nbackend old\n"
    config += b"    server c 10.0.0.2:80\n"
    assert listed_registrations(config, PlanConfig(backend_tag="for")) == (
        Registration("web", "b", "10.0.0.1", 80, 100),
    )


def test_a_backend_that_was_renamed_keeps_its_servers() -> None:
    config = b"backend old\n    server c 10.0.0.2:80\n"
    assert listed_registrations(config, PlanConfig(backends=("new",))) == (
        Registration("new", "c", "10.0.0.2", 80, 100),
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("backend web\n balance first\nbackend admin\n server c 10.0.0.2:80\n", ("web",)),
        ("backend web\n balance first\nbackend admin\n server c 10.0.0.2:80\n", ("blog", "web")),
        ("backend admin\n server c 10.0.0.2:80\n", ("web", "api")),
        ("backend admin\n server c:80 10.0.0.2:80\n", ("web",)),
    ],
    ids=["removed", "replaced", "one of two", "a container"],
)
def test_servers_of_a_removed_backend_are_not_restored_into_another_backend(old, new) -> None:
    assert listed_registrations(old.encode(), PlanConfig(backends=new)) == ()


@pytest.mark.parametrize(
    "line",
    [
        "server",
        "server a",
        "server a 10.0.0.1",
        "server a 10.0.0.1:0",
        "server ${A} 10.0.0.1:80",
        "option a 10.0.0.1:80",
        "frontend web\n server a 10.0.0.1:80",
        "backend\n server a 10.0.0.1:80",
    ],
)
def test_server_that_cannot_be_a_member_is_not_restored(line: str) -> None:
    assert listed_registrations(f"backend web\n {line}\n".encode(), PlanConfig()) == ()


@pytest.mark.haproxy
@pytest.mark.trio
async def test_ready_servers_that_only_the_worker_has_are_restored_unless_an_operator_added_them(site):
    restored = RestoredServers(FileOrigin.OURS, (Registration("web", "listed", HOST, 9, 100),))
    assert await with_unlisted_servers(restored, site.haproxy, PLAN) == restored
    async with site.running(site.content({"listed": 1, "unlisted": 2, "removed": 3})):
        await command(site, "set server web/removed state drain")
        await command(site, f"add server web/manual {HOST}:4")
        await command(site, "set server web/manual state ready")
        found = await with_unlisted_servers(restored, site.haproxy, PLAN)
    assert found.claims == (*restored.claims, Registration("web", "unlisted", HOST, 2, 100))
