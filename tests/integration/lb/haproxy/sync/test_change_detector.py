"""Each manual edit is classified, backed up and logged once, and a second edit is treated like the first."""

import pytest

from lb.haproxy.config.managed_block import BEGIN, END
from lb.haproxy.files import edit_backup
from lb.haproxy.files.backups import MAX_COPIES
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.swap import ChangedError
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.change_detector import ChangeDetector, ChangeKind, has_same_user_lines
from lb.settings.config import LbConfig
from lb.site.mode import GeneratedConfig, InPlaceConfig
from tests.integration.lb.log_events import logged

USER_LINES = b"frontend www\n    bind 127.0.0.1:8080\nbackend web\n"
MANAGED = USER_LINES + f"    {BEGIN}\n    server a 127.0.0.1:1\n    {END}\n".encode()
DESIRED = MANAGED.replace(b"server a", b"server b")
EDITED = MANAGED.replace(b"server a", b"server c")
GENERATED, IN_PLACE = GeneratedConfig(LbConfig()), InPlaceConfig(LbConfig(), USER_LINES)


@pytest.fixture
def file(tmp_path):
    return ConfigFile(tmp_path / "haproxy.cfg", Validator())


async def inspect(detector, file, content):
    """Give the file this content, and return the kind of change that the detector finds."""
    file.target.unlink(missing_ok=True)
    if content is not None:
        file.target.write_bytes(content)
    found, change = await detector.inspect_file(DESIRED)
    assert found == content
    return change and change.kind


def backups(file):
    return [path.read_bytes() for path in file.directory.glob("haproxy.cfg.*")]


@pytest.mark.trio
@pytest.mark.parametrize(
    ("mode", "content", "kind", "change"),
    [
        (GENERATED, USER_LINES, ChangeKind.EDITED, "edited"),
        (GENERATED, b"", ChangeKind.EMPTIED, "emptied"),
        (GENERATED, None, ChangeKind.REMOVED, "removed"),
        (IN_PLACE, EDITED, ChangeKind.EDITED, "edited"),
    ],
)
async def test_an_edit_is_logged_once_each_time_it_is_made(file, caplog, mode, content, kind, change):
    detector = ChangeDetector(file, mode)
    for _ in range(2):
        caplog.clear()
        assert await inspect(detector, file, MANAGED) is None
        assert [await inspect(detector, file, content) for _ in range(2)] == [kind, kind]
        (record,) = logged(caplog, "lb.foreign_edit")
        assert record.change == change
        assert "- server a 127.0.0.1:1" in record.diff
        assert ("+ server c" in record.diff) is (content == EDITED)
        assert (record.copy and record.copy.read_bytes()) == (content or "")
        assert not detector.has_pending_edit
        detector.forget_changes()


@pytest.mark.trio
@pytest.mark.parametrize("content", [MANAGED + b"# mine\n", MANAGED.replace(END.encode(), b""), None])
async def test_an_edit_of_the_users_lines_is_pending_and_needs_no_backup(file, content):
    detector = ChangeDetector(file, IN_PLACE)
    await inspect(detector, file, MANAGED)
    assert await inspect(detector, file, content) is ChangeKind.USER_EDIT
    assert detector.has_pending_edit
    assert backups(file) == []
    detector.forget_changes()
    assert not detector.has_pending_edit
    assert await inspect(detector, file, DESIRED) is None
    assert detector.expected == DESIRED


@pytest.mark.trio
@pytest.mark.haproxy
async def test_removed_blocks_are_added_again_and_the_second_removal_blames_a_tool(file, caplog):
    detector = ChangeDetector(file, IN_PLACE)
    await inspect(detector, file, MANAGED)
    for blamed_files in ([], [file.target], []):
        caplog.clear()
        for _ in range(2):
            assert await inspect(detector, file, USER_LINES) is ChangeKind.BLOCKS_REMOVED
        assert [record.file for record in caplog.records if "a tool" in record.message] == blamed_files
        assert await detector.swap(DESIRED)
        assert detector.expected == DESIRED
        detector.forget_changes()
    assert backups(file) == []

    file.target.write_bytes(EDITED)
    with pytest.raises(ChangedError):
        await detector.swap(DESIRED)
    detector.accept_edit(EDITED)
    assert await detector.swap(DESIRED)


@pytest.mark.trio
async def test_changed_servers_are_logged_once_each_time_they_change(file, caplog):
    detector = ChangeDetector(file, GENERATED)
    for _ in range(2):
        caplog.clear()
        for _ in range(2):
            change = await detector.note_changed_servers("web/a moved", "the table")
            assert str(change) == "servers changed at runtime: web/a moved"
        assert [record.diff for record in logged(caplog, "lb.foreign_edit")] == ["web/a moved"]
        detector.forget_changes()
    assert backups(file) == [b"the table"]


@pytest.mark.trio
async def test_an_edit_that_cannot_be_backed_up_is_reported_with_the_reason(file):
    detector = ChangeDetector(file, GENERATED)
    await inspect(detector, file, MANAGED)
    for number in range(MAX_COPIES):
        (file.directory / f"haproxy.cfg.edited-{number}").touch()
    file.target.write_bytes(EDITED)
    _, change = await detector.inspect_file(DESIRED)
    assert change.kind is ChangeKind.UNREADABLE
    assert "delete those no longer needed" in change.detail


def test_a_difference_is_shortened_only_above_the_limit():
    shown = ("+ new",) * edit_backup.MAX_DIFF_LINES
    assert edit_backup.compare(b"same\n", b"same\n" + b"new\n" * len(shown)) == shown
    assert edit_backup.compare(b"", b"new\n" * (len(shown) + 2)) == (*shown, "and 2 more lines")
    half = b"".join(b"%d\n" % number for number in range(edit_backup.MAX_COMPARED_LINES // 2))
    assert edit_backup.compare(half, half) == ()
    assert "too large to compare" in edit_backup.compare(half, half + b"new\n")[0]


@pytest.mark.parametrize("files", [(None, MANAGED), (MANAGED, None), (None, b""), (b"", None)])
def test_a_missing_file_differs_from_every_file(files):
    assert not has_same_user_lines(*files)
