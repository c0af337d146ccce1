"""The note about stored settings that are not in effect."""

import threading
from pathlib import Path

import pytest
from msgspec.structs import replace

from gossip.agent.tasks import reload
from gossip.agent.tasks.reload import LoadedSettings, Reloader, SettingsOrigin, accept_alone
from tests.integration.agent.harness import ipc, running
from tests.support.waiting import TIMEOUT

HOST = "127.1.83.1"
ORIGIN = SettingsOrigin("gossip-lb", "gossip-lb check", [Path("a.toml"), Path("b.toml")])


@pytest.mark.parametrize(
    ("agent_edit", "program_edit", "expected"),
    [
        ({"tags": {"new": "tag"}}, {}, "(tags); run 'gossip-lb reload'"),
        ({"node_name": "b"}, {}, "(node_name); restart gossip-lb"),
        ({}, {"changed": ["lb.routes"]}, "(lb.routes); run 'gossip-lb reload'"),
        ({}, {"needs_restart": ["lb.user"]}, "(lb.user); restart gossip-lb"),
    ],
)
async def test_note_names_the_files_the_settings_and_the_remedy(
    monkeypatch, agent_edit, program_edit, expected
):
    def load():
        return LoadedSettings(replace(a.config, **agent_edit), accept_alone, **program_edit)

    monkeypatch.setattr(reload, "READ_TIMEOUT", TIMEOUT)
    async with running("a", HOST) as a:
        note = await Reloader(a, load, ORIGIN).unapplied_edit()
    assert note == f"the settings in a.toml and b.toml have changes that are not in effect {expected}"


async def test_hung_disk_gives_no_note_and_blocks_at_most_one_thread(monkeypatch):
    reads, disk_responds = [], threading.Event()

    def load():
        reads.append(None)
        disk_responds.wait(TIMEOUT)

    monkeypatch.setattr(reload, "READ_TIMEOUT", 0.02)
    async with running("a", HOST) as a:
        reloader = Reloader(a, load)
        notes = [await reloader.unapplied_edit() for _ in range(3)]
        blocked = len(reads)
        disk_responds.set()
    assert notes == [""] * 3
    assert blocked <= 1


async def test_agent_of_a_program_without_a_reload_rejects_the_command():
    async with running("a", HOST) as a, ipc(a) as client:
        assert "a program that does not reload its settings" in await client.ask("reload", 2)
