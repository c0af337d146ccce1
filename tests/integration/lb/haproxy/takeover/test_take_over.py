"""A hand-written haproxy.cfg is either rejected, or backed up and replaced."""

import os
import stat
from pathlib import Path

import pytest

from lb.haproxy.config.parser import BLANK_DIGEST, set_digest
from lb.haproxy.files.backups import MAX_COPIES
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.discovery import RECORD_NAME as HAPROXY_RECORD
from lb.haproxy.process.discovery import ProcessRecord
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.worker_record import RECORD_NAME, WorkerRecord, read_record
from lb.haproxy.takeover.import_settings import Carried, ImportResult, Loss
from lb.haproxy.takeover.take_over import (
    CARRIED_NAME,
    keep_accepted,
    read_carried,
    take_over,
)
from lb.peers.cache import PEER_CACHE_NAME, read_peer_cache
from lb.state_files.directory import SwapError
from lb.state_files.state_file import MAX_STATE_BYTES

SOCKET = "/run/haproxy/admin.sock"
FOREIGN = b"# hand-written by ops\nglobal\n    user www\n    daemon\nfrontend f\n    bind :80\n\xff\n"
OURS = set_digest(f"global\n    setenv LB_DIGEST {BLANK_DIGEST}\n".encode())


@pytest.fixture
def target(tmp_path: Path) -> Path:
    path = tmp_path / "haproxy.cfg"
    path.write_bytes(FOREIGN)
    path.chmod(0o604)
    return path


@pytest.fixture
def file(target: Path):
    file = ConfigFile(target, Validator(("true", "{file}")))
    file.open()
    yield file
    file.close()


def test_original_is_kept_byte_for_byte_before_anything_is_replaced(
    file: ConfigFile, target: Path, caplog: pytest.LogCaptureFixture
) -> None:
    if os.geteuid() == 0:
        os.chown(target, 12, 34)
    backup = take_over(file, SOCKET)
    assert backup is not None
    assert target.read_bytes() == FOREIGN
    file.swap(OURS)
    assert backup.parent == target.parent
    assert backup.read_bytes() == FOREIGN
    status, wanted = backup.stat(), target.stat()
    assert (stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid) == (
        0o604,
        wanted.st_uid,
        wanted.st_gid,
    )
    assert [r.what for r in caplog.records if r.getMessage() == "not carried over"] == [
        "line 4: daemon (HAProxy stays in the foreground, or it would outlive its supervisor)",
        "frontend f, 2 lines (write it into a template of your own: --template)",
    ]
    assert read_carried(target.parent) == Carried(settings={"user": "www"})
    assert (target.parent / CARRIED_NAME).read_text().endswith("\n}\n")


@pytest.mark.parametrize(("lost", "logged"), [(50, 50), (51, 50)])
def test_log_names_fifty_losses_and_the_summary_counts_all(
    file: ConfigFile, target: Path, caplog: pytest.LogCaptureFixture, lost: int, logged: int
) -> None:
    target.write_text("".join(f"frontend f{number}\n    bind :80\n" for number in range(lost)))
    assert take_over(file, SOCKET) is not None
    assert [record.getMessage() for record in caplog.records].count("not carried over") == logged
    assert caplog.records[-1].lost == lost


def test_repeated_take_over_makes_no_second_backup(file: ConfigFile, target: Path) -> None:
    first = take_over(file, SOCKET)
    second = take_over(file, SOCKET)
    assert first is not None
    assert first == second


@pytest.mark.parametrize("content", [None, OURS, OURS + b"# edited\n"])
def test_generated_or_missing_file_needs_no_take_over(
    file: ConfigFile, target: Path, content: bytes | None
) -> None:
    target.unlink()
    if content is not None:
        target.write_bytes(content)
    assert take_over(file, SOCKET) is None


def test_backups_are_never_overwritten(file: ConfigFile, target: Path) -> None:
    paths = [file.back_up(str(number).encode(), "bak") for number in range(5)]
    assert [path.read_bytes() for path in paths] == [b"0", b"1", b"2", b"3", b"4"]
    assert len(set(paths)) == 5


@pytest.mark.parametrize("excess", [0, 1])
def test_nothing_is_replaced_once_there_are_too_many_backups(
    file: ConfigFile, target: Path, excess: int
) -> None:
    for number in range(MAX_COPIES - 1 + excess):
        (target.parent / f"haproxy.cfg.bak-2{number:03}").write_bytes(b"")
    if excess:
        with pytest.raises(SwapError, match="delete those no longer needed"):
            take_over(file, SOCKET)
    else:
        assert take_over(file, SOCKET) is not None
    assert target.read_bytes() == FOREIGN


ODD = [
    "{",
    '{"settings": 1}',
    '{"settings": {"frontends": "http", "user": "a b"}}',
    '{"x":' + "[" * 5000,
    "\xff",
]


@pytest.mark.parametrize(
    "content",
    [
        *ODD,
        "",
        '{"global_lines": ["frontend f"]}',
        '{"defaults_lines": [" "]}',
        " " * MAX_STATE_BYTES + "{}",
    ],
)
def test_damaged_carried_lines_are_imported_again_from_the_backup(
    file: ConfigFile, target: Path, content: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert take_over(file, SOCKET) is not None
    (target.parent / "haproxy.cfg.bak-later").mkdir()
    (target.parent / "haproxy.cfg.bak-0").write_text("global\n user older\n")
    (target.parent / CARRIED_NAME).write_text(content, "latin-1")
    assert read_carried(target.parent).settings == {"user": "www"}
    assert "cannot read the carried lines" in caplog.text


def test_no_lines_are_carried_without_a_backup(target: Path) -> None:
    (target.parent / CARRIED_NAME).mkdir()
    assert read_carried(target.parent) == Carried()


@pytest.mark.parametrize("content", ODD)
def test_damaged_state_file_does_not_prevent_startup(file: ConfigFile, target: Path, content: str) -> None:
    for name in (RECORD_NAME, HAPROXY_RECORD, PEER_CACHE_NAME):
        (target.parent / name).write_text(content, "latin-1")
    assert read_record(file) == WorkerRecord()
    assert ProcessRecord(target.parent / HAPROXY_RECORD).find() is None
    assert read_peer_cache(target.parent / PEER_CACHE_NAME) == ()


def test_unreadable_last_known_good_file_counts_as_missing(file: ConfigFile, target: Path) -> None:
    file.good_path.mkdir()
    (target.parent / "haproxy.cfg.bak-x").mkdir()
    assert file.read_good() is None
    assert take_over(file, SOCKET) is not None


@pytest.mark.parametrize("bad", [(), (0,), (3,), (0, 6), (2, 3, 4), tuple(range(7))])
def test_only_lines_that_haproxy_rejects_are_lost(bad: tuple[int, ...]) -> None:
    lines = [f"setenv A{number} x" for number in range(5)]
    carried = Carried(settings={"user": "x5"}, global_lines=tuple(lines), defaults_lines=("setenv A6 x",))
    refused = {[*lines, "x5", "setenv A6 x"][number] for number in bad}

    def refuse(tried: Carried) -> str:
        all_lines = {*tried.settings.values(), *tried.global_lines, *tried.defaults_lines}
        return f"{len(found)} are bad" if (found := refused & all_lines) else ""

    kept = keep_accepted(ImportResult(carried, (Loss(1, "daemon", "earlier"),)), refuse)
    assert {loss.what.removeprefix("user ") for loss in kept.lost} == {"daemon", *refused}
    assert kept.carried == Carried(
        settings={} if "x5" in refused else carried.settings,
        global_lines=tuple(line for line in lines if line not in refused),
        defaults_lines=() if "setenv A6 x" in refused else carried.defaults_lines,
    )


def test_all_lines_are_kept_if_the_error_has_another_cause() -> None:
    adoption = ImportResult(Carried(global_lines=("maxconn 1",)), ())
    assert keep_accepted(adoption, lambda _: "no such program") == adoption
