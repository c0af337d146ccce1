"""A worker is trusted only with a configuration that it is known to run, also after gossip-lb restarts."""

import os
import sys
import time
from pathlib import Path

import pytest

from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.running_config import MAX_RECENT, MismatchKind, RunningConfig
from lb.haproxy.sync.worker_record import (
    MANUAL_NAME,
    RECORD_NAME,
    START_MARGIN,
    read_record,
    started_after_change,
)
from lb.policy.view import ServerName, WorkerIdentity

pytestmark = pytest.mark.trio
WORKER, OTHER_WORKER = WorkerIdentity(7, 100), WorkerIdentity(8, 100)
SERVER = ServerName("web", "a")
MANUAL = ((SERVER, AdminState.MAINT),)


@pytest.fixture
def file(site):
    return ConfigFile(site.config, Validator())


@pytest.fixture
def start(site, file):
    """Provide a function that returns the knowledge of a gossip-lb that has just started."""
    return lambda: RunningConfig(file, site.haproxy, WorkerRecordStore(file))


def showing(config, worker=WORKER):
    """Return the table of a worker that reports the digest of `config`, and has no servers."""
    head = f"Pid: {worker.pid}\nStart_time_sec: {worker.started}\n{config.digest_variable}={config.digest}\n"
    return ServerTable(head, {}, None)


async def test_a_matching_digest_is_no_proof(site, start):
    running, config = start(), parse_config(site.content({}))
    edited = parse_config(config.content + b"# edited\n")
    running.note_file(config)
    running.note_file(edited)
    assert await running.identify(showing(config)) == (edited, False)
    await running.record_start(WORKER, config.content)
    assert await running.identify(showing(config)) == (config, True)
    assert await start().mismatch(config, showing(config)) is None
    assert (await running.mismatch(edited, showing(config))).kind is MismatchKind.UNTRUSTED
    assert (await running.mismatch(config, showing(config, OTHER_WORKER))).kind is MismatchKind.UNTRUSTED
    assert not await running.is_trusted(config.content, None)


async def test_a_mismatch_says_what_differs(site, start):
    running, empty, config = start(), parse_config(site.content({})), parse_config(site.content({"a": 1}))
    await running.record_start(WORKER, config.content)
    assert (
        f"digest {empty.digest[:12]} instead" in (await running.mismatch(config, showing(empty))).description
    )
    assert "digest none" in (await running.mismatch(config, ServerTable("Pid: 7", {}, None))).description
    assert (await running.mismatch(config, showing(config))).kind is MismatchKind.SERVERS
    running.note_file(config)
    running.distrust(WORKER)
    assert "did not complete" in (await running.mismatch(config, showing(config))).description
    assert await running.identify(showing(config)) is None
    assert not await running.is_trusted(config.content, WORKER)


@pytest.mark.parametrize("is_trusted", [False, True])
async def test_the_configuration_that_the_worker_shows_outlasts_newer_files(site, start, is_trusted):
    running = start()
    shown, *newer = (parse_config(site.content({"a": port})) for port in range(1, MAX_RECENT + 2))
    if is_trusted:
        await running.record_start(WORKER, shown.content)
    running.note_file(shown)
    for config in newer:
        running.note_file(config)
        assert await running.identify(showing(shown)) == (shown, is_trusted)
    assert await running.identify(showing(newer[0])) is None
    assert await running.identify(showing(newer[1])) == (newer[1], False)
    assert await running.parse(shown.content) is shown


async def test_a_worker_that_started_clearly_after_the_last_change_has_read_the_file(site, start):
    late = WorkerIdentity(7, int(time.time()) + 3600)
    assert not await start().is_trusted(b"first", late)
    site.config.write_bytes(b"first")
    too_early = WorkerIdentity(7, int(site.config.stat().st_ctime + START_MARGIN))
    assert not await start().is_trusted(b"first", too_early)
    assert not await start().is_trusted(b"second", late)
    assert await start().is_trusted(b"first", late)
    site.config.write_bytes(b"second")
    assert await start().is_trusted(b"first", late)


async def test_the_start_of_a_missing_process_or_of_another_program_proves_nothing():
    assert not started_after_change(0, Path(sys.executable))
    assert not started_after_change(os.getpid(), Path(sys.executable))


async def test_a_new_worker_inherits_nothing_from_an_interrupted_update(site, file, start):
    store = WorkerRecordStore(file)
    running = RunningConfig(file, site.haproxy, store)
    await running.record_start(WORKER, b"old")
    await store.update(retired=(SERVER,))
    await running.begin_update(b"new")
    await store.update()
    assert await start().is_trusted(b"old", WORKER)
    assert await start().is_trusted(b"new", WORKER)
    await running.record_start(OTHER_WORKER, b"old")
    assert not await start().is_trusted(b"new", OTHER_WORKER)
    assert read_record(file).retired == ()


async def test_only_a_changed_record_is_written(file):
    store = WorkerRecordStore(file)
    await store.update()
    assert list(file.directory.iterdir()) == []
    await store.stage(worker=WORKER)
    await store.update()
    (file.directory / RECORD_NAME).unlink()
    await store.update(worker=WORKER)
    assert list(file.directory.iterdir()) == []


@pytest.mark.parametrize(("name", "kept"), [(RECORD_NAME, (None, MANUAL)), (MANUAL_NAME, (WORKER, ()))])
async def test_an_unusable_record_file_is_logged_and_does_not_affect_the_other(file, caplog, name, kept):
    (file.directory / name).mkdir()
    await WorkerRecordStore(file).update(worker=WORKER, manual=MANUAL)
    on_read, on_write = caplog.records
    assert name in on_read.reason
    assert name in on_write.reason
    record = read_record(file)
    assert (record.worker, record.manual) == kept


async def test_the_last_good_configuration_is_known_after_a_restart_or_a_failed_write(site, start, caplog):
    running, config = start(), parse_config(site.content({}))
    assert await running.read_good() is None
    await start().save_as_good(config)
    await running.identify(showing(config))
    assert running.current.content == config.content

    (site.directory / GOOD_NAME).unlink()
    (site.directory / GOOD_NAME).mkdir()
    await running.save_as_good(config)
    assert running.current is config
    assert "cannot save" in caplog.messages[-1]
    assert all(GOOD_NAME in record.reason for record in caplog.records)
