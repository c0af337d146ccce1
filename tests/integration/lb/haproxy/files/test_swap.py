"""A swap succeeds only if the path of haproxy.cfg leads to the new content afterwards."""

import os
from contextlib import closing

import pytest

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.state_files.directory import SwapError


def test_swap_fails_if_the_directory_is_moved_right_after_the_rename(tmp_path, monkeypatch):
    target, fsync = tmp_path / "etc" / "haproxy.cfg", os.fsync
    target.parent.mkdir()
    target.write_bytes(b"old\n")

    def move_directory(descriptor):
        fsync(descriptor)
        if target.exists() and target.read_bytes() == b"new\n":
            target.parent.rename(tmp_path / "moved")

    with closing(ConfigFile(target, Validator(("true", "{file}"), timeout=60))) as file:
        file.open()
        monkeypatch.setattr(os, "fsync", move_directory)
        with pytest.raises(SwapError, match=r"cannot use .*etc: No such file or directory"):
            file.swap(b"new\n")
