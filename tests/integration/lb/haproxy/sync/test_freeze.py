"""A freeze survives a restart of gossip-lb, whatever has happened to its file."""

import pytest

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.freeze import FREEZE_NAME, read_freeze, remove_freeze, write_freeze


def test_a_freeze_is_restored_until_it_is_released(tmp_path):
    file = ConfigFile(tmp_path / "haproxy.cfg", Validator())
    freeze = write_freeze(file, "an operator froze it")
    assert read_freeze(file) == freeze
    assert str(freeze) == "frozen: an operator froze it; run 'gossip-lb unfreeze' to resume"
    remove_freeze(file)
    assert read_freeze(file) is None


@pytest.mark.parametrize("content", [b"", b"{", b"\xff", b"[]"])
def test_a_damaged_freeze_file_still_freezes(tmp_path, content):
    (tmp_path / FREEZE_NAME).write_bytes(content)
    assert "cannot read" in read_freeze(ConfigFile(tmp_path / "haproxy.cfg", Validator())).reason
