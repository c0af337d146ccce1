"""A person's stop outlasts the program, whatever has happened to its file."""

import pytest

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.freeze import PAUSE_NAME, Pause


@pytest.mark.trio
async def test_a_stop_is_found_by_the_next_run_until_it_is_ended(tmp_path):
    file = ConfigFile(tmp_path / "haproxy.cfg", Validator())
    await Pause(file).begin("a person froze it")
    later = Pause(file)
    later.load()
    assert later.is_complete
    assert later.words == "frozen: a person froze it; 'gossip-lb release' goes on"
    await later.end()
    latest = Pause(file)
    latest.load()
    assert not latest.is_complete


@pytest.mark.parametrize("content", [b"", b"{", b"\xff", b"[]"])
def test_a_damaged_stop_is_still_one(tmp_path, content):
    (tmp_path / PAUSE_NAME).write_bytes(content)
    pause = Pause(ConfigFile(tmp_path / "haproxy.cfg", Validator()))
    pause.load()
    assert pause.is_complete
    assert "cannot read" in pause.words
