"""A file's stamp changes even if its size and modification time stay, as they do after ``cp -p``."""

import os

import pytest

from lb.system.file_watch import stamps_of
from tests.support.waiting import eventually


@pytest.mark.parametrize(
    "change", [lambda path: path.write_text("new"), lambda path: path.chmod(0o400)], ids=["content", "mode"]
)
def test_one_changed_attribute_changes_the_stamp(change, tmp_path):
    path, clock = tmp_path / "site.pem", tmp_path / "clock"
    path.write_text("old")
    status, before = path.stat(), stamps_of([path])

    def has_file_clock_ticked():
        clock.touch()
        return clock.stat().st_ctime_ns > status.st_ctime_ns

    eventually(has_file_clock_ticked, interval=0.005)
    assert stamps_of([path]) == before
    change(path)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
    assert stamps_of([path]) != before
