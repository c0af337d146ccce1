"""A worker is trusted only with a configuration that it is known to run, also after gossip-lb restarts."""

import os
import sys
import time
from pathlib import Path

import pytest

from lb.haproxy.api.server_table import ServerTable, _parse_backends
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import renew_digest
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.known_configs import MAX_RECENT
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.running_config import MismatchKind, RunningConfig, WorkerConfig
from lb.haproxy.sync.worker_record import (
    MANUAL_NAME,
    RECORD_NAME,
    START_MARGIN,
    read_record,
    started_after_change,
)
from lb.policy.holds import WantedStates
from lb.policy.view import ServerName, WorkerIdentity
from tests.integration.lb.haproxy.sync.applier_harness import applying, sync_target
from tests.support.real_haproxy import HOST
from tests.support.waiting import eventually_async
from tests.unit.lb.haproxy.api.server_rows import row

pytestmark = pytest.mark.trio
WORKER, OTHER_WORKER = WorkerIdentity(7, 100), WorkerIdentity(8, 100)
SERVER = ServerName("web", "a")
MANUAL = ((SERVER, AdminState.MAINT),)


@pytest.fixture
def file(site):
    return ConfigFile(site.config, Validator())


@pytest.fixture
def restart(site, file):
    """Provide a function that returns a new `RunningConfig`, which knows only what is stored on disk."""
    return lambda: RunningConfig(file, site.haproxy, WorkerRecordStore(file))


@pytest.fixture
def running(restart):
    return restart()


@pytest.fixture
def config(site):
    """Provide a configuration without servers."""
    return parse_config(site.content({}))


@pytest.fixture
def edited(config):
    """Provide `config` after a manual edit, which keeps the digest line."""
    return parse_config(config.content + b"# edited\n")


def table_with_digest(config, worker=WORKER, rows="", variables=""):
    """Return the response of a worker that reports the digest of `config`, and has the server `rows`."""
    head = f"Pid: {worker.pid}\nStart_time_sec: {worker.started}\n{config.digest_variable}={config.digest}\n"
    return ServerTable(variables + head, _parse_backends([rows], {}), None)


# --- trust


async def test_digest_alone_identifies_the_newest_matching_file_without_trust(running, config, edited):
    running.known.remember(config)
    running.known.remember(edited)
    found, is_trusted = await running.track_config(table_with_digest(config))
    assert found == edited
    assert not is_trusted


async def test_recorded_start_identifies_the_file_that_the_worker_has_loaded(running, config, edited):
    running.known.remember(config)
    running.known.remember(edited)
    await running.trust.record_start(WORKER, config.content)
    found, is_trusted = await running.track_config(table_with_digest(config))
    assert found == config
    assert is_trusted


async def test_trust_outlasts_a_restart(running, restart, config):
    await running.trust.record_start(WORKER, config.content)
    assert await restart().verify(config, table_with_digest(config)) is None


async def test_trust_covers_no_edited_file(running, config, edited):
    await running.trust.record_start(WORKER, config.content)
    mismatch = await running.verify(edited, table_with_digest(config))
    assert mismatch.kind is MismatchKind.UNTRUSTED


async def test_trust_covers_no_other_worker(running, config):
    await running.trust.record_start(WORKER, config.content)
    mismatch = await running.verify(config, table_with_digest(config, OTHER_WORKER))
    assert mismatch.kind is MismatchKind.UNTRUSTED
    assert not await running.trust.establish(config.content, worker=None)


async def test_failed_update_ends_the_trust(running, config):
    await running.trust.record_start(WORKER, config.content)
    running.known.remember(config)
    running.trust.mark_broken(WORKER)
    mismatch = await running.verify(config, table_with_digest(config))
    assert "did not complete" in mismatch.description
    assert await running.track_config(table_with_digest(config)) is None
    assert not await running.trust.establish(config.content, WORKER)


async def test_interrupted_update_is_trusted_on_both_sides_but_not_in_a_new_worker(site, file, restart):
    store = WorkerRecordStore(file)
    running = RunningConfig(file, site.haproxy, store)
    await running.trust.record_start(WORKER, b"old")
    await store.update(retired=(SERVER,))
    await running.trust.begin_update(b"new")
    await store.update()  # stores what `begin_update` has staged
    assert await restart().trust.establish(b"old", WORKER)
    assert await restart().trust.establish(b"new", WORKER)

    await running.trust.record_start(OTHER_WORKER, b"old")
    assert not await restart().trust.establish(b"new", OTHER_WORKER)
    assert read_record(file).retired == ()


async def test_file_without_a_digest_needs_only_trust(running, config):
    own = parse_config(b"backend web\n")
    await running.trust.record_start(WORKER, own.content)
    assert await running.verify(own, table_with_digest(config)) is None


async def test_saved_good_file_identifies_the_worker_after_a_restart(running, restart, config):
    await running.trust.record_start(WORKER, config.content)
    await running.known.save_as_good(config)
    found, is_trusted = await restart().track_config(table_with_digest(config))
    assert (found.content, is_trusted) == (config.content, True)


async def test_unknown_digest_is_estimated_only_for_the_recorded_worker(site, running, config):
    unsaved = parse_config(site.content({"a": 1}))
    await running.trust.record_start(WORKER, unsaved.content)
    await running.known.save_as_good(config)
    assert await running.track_config(table_with_digest(unsaved)) == (config, False)
    assert await running.track_config(table_with_digest(unsaved, OTHER_WORKER)) is None


async def test_unrecorded_worker_with_unsaved_updates_is_estimated_from_the_file_that_it_loaded(
    site, running, config
):
    await running.known.save_as_good(config)
    update = f"proc.{config.digest_variable}: type=str value=<{'f' * 64}>\n"
    assert await running.track_config(table_with_digest(config, variables=update)) == (config, False)


# --- updates without a reload


async def test_trusted_worker_is_found_by_the_digest_of_its_update(running, config):
    await running.trust.record_start(WORKER, config.content)
    running.note_update(WORKER, WorkerConfig(config, is_trusted=True))
    assert await running.track_config(table_with_digest(config)) == (config, True)


async def test_untrusted_worker_keeps_its_digest_but_its_update_is_remembered(site, running, config):
    reached = parse_config(site.content({"a": 1}))
    running.note_update(WORKER, WorkerConfig(reached, is_trusted=False))
    assert await running.track_config(table_with_digest(config)) == (reached, False)
    running.known.remember(config)
    assert await running.track_config(table_with_digest(config)) == (reached, False)


@pytest.mark.parametrize(
    ("is_trusted", "lines", "is_done"),
    [(True, b"", True), (True, b"# a comment\n", False), (False, b"# a comment\n", True)],
)
async def test_only_a_trusted_worker_is_updated_for_a_new_digest(site, config, is_trusted, lines, is_done):
    target = sync_target(site)
    target.running.known.remember(config)
    if is_trusted:
        await target.running.trust.record_start(WORKER, config.content)
    desired = parse_config(renew_digest(config.content + lines))
    assert (await target.updater.plan(desired, table_with_digest(config))).is_done is is_done


async def test_new_server_is_added_while_another_change_awaits_its_reload(site, config):
    target = sync_target(site)
    target.running.known.remember(config)
    desired = parse_config(renew_digest(site.content({"a": 1}).replace(b"global\n", b"global\n nice 3\n")))
    update = await target.updater.plan(desired, table_with_digest(config))
    assert (update.change.servers, update.is_done) == ([SERVER], False)
    assert b"nice 3" not in update.config.content


async def test_untrusted_worker_keeps_a_server_that_only_the_desired_file_lists(site, config):
    target = sync_target(site)
    target.running.known.remember(config)
    table = table_with_digest(config, rows=f"{row('a', HOST, 1)}\n")
    assert (await target.updater.plan(parse_config(site.content({"a": 1})), table)).is_done


async def test_kept_server_whose_line_a_restart_has_forgotten_needs_no_update(site, config):
    target = sync_target(site)
    target.running.known.remember(config)
    target.admin_states.want(WantedStates(kept=frozenset({SERVER})))
    table = table_with_digest(config, rows=f"{row('a', HOST, 1)}\n")
    assert (await target.updater.plan(config, table)).is_done


# --- trust from the worker's start time


def worker_started_at(timestamp):
    return WorkerIdentity(WORKER.pid, int(timestamp))


async def test_worker_that_started_clearly_after_the_last_change_has_read_the_file(site, restart):
    worker = worker_started_at(time.time() + 3600)
    assert not await restart().trust.establish(b"first", worker)  # the file does not exist yet

    site.config.write_bytes(b"first")
    assert not await restart().trust.establish(b"second", worker)
    assert await restart().trust.establish(b"first", worker)

    site.config.write_bytes(b"second")
    assert await restart().trust.establish(b"first", worker)  # the previous step has recorded the worker


async def test_worker_that_started_within_the_margin_may_have_read_an_older_file(site, running):
    site.config.write_bytes(b"first")
    worker = worker_started_at(site.config.stat().st_ctime + START_MARGIN)
    assert not await running.trust.establish(b"first", worker)


async def test_start_of_a_missing_process_or_of_another_program_proves_nothing():
    old_file = Path(sys.executable)
    assert not started_after_change(0, old_file)
    assert not started_after_change(os.getpid(), old_file)


# --- differences


async def test_mismatch_names_the_digest_that_the_worker_reports(site, running, config):
    desired = parse_config(site.content({"a": 1}))
    other_digest = await running.verify(desired, table_with_digest(config))
    assert f"digest {config.digest[:12]} instead" in other_digest.description
    no_digest = await running.verify(desired, ServerTable("Pid: 7", {}, None))
    assert "digest none" in no_digest.description


async def test_trusted_worker_that_lacks_a_server_differs_in_its_servers(site, running):
    desired = parse_config(site.content({"a": 1}))
    await running.trust.record_start(WORKER, desired.content)
    mismatch = await running.verify(desired, table_with_digest(desired))
    assert mismatch.kind is MismatchKind.SERVERS


@pytest.mark.parametrize("is_trusted", [False, True])
async def test_newer_files_displace_the_oldest_file_but_not_the_workers(site, running, config, is_trusted):
    if is_trusted:
        await running.trust.record_start(WORKER, config.content)
    running.known.remember(config)
    newer_files = [parse_config(site.content({"a": port})) for port in range(1, MAX_RECENT + 1)]
    for newer in newer_files:
        running.known.remember(newer)
        assert await running.track_config(table_with_digest(config)) == (config, is_trusted)

    displaced, kept = newer_files[:2]
    assert await running.track_config(table_with_digest(displaced)) is None
    assert await running.track_config(table_with_digest(kept)) == (kept, False)
    assert await running.known.parse(config.content) is config


# --- the files on disk


async def test_only_a_changed_record_is_written(file):
    store = WorkerRecordStore(file)
    await store.update()
    assert list(file.directory.iterdir()) == []

    await store.stage(worker=WORKER)
    await store.update()
    (file.directory / RECORD_NAME).unlink()  # a further write would create the file again
    await store.update(worker=WORKER)
    assert list(file.directory.iterdir()) == []


@pytest.mark.parametrize(
    ("unusable", "stored_worker", "stored_manual"), [(RECORD_NAME, None, MANUAL), (MANUAL_NAME, WORKER, ())]
)
async def test_unusable_record_file_is_logged_and_does_not_affect_the_other(
    file, caplog, unusable, stored_worker, stored_manual
):
    (file.directory / unusable).mkdir()
    await WorkerRecordStore(file).update(worker=WORKER, manual=MANUAL)
    read_error, write_error = caplog.records
    assert unusable in read_error.reason
    assert unusable in write_error.reason
    record = read_record(file)
    assert record.worker == stored_worker
    assert record.manual == stored_manual


async def test_last_good_configuration_is_known_after_a_restart(running, restart, config):
    assert await running.known.read_good_file() is None
    await restart().known.save_as_good(config)
    await running.known.load_saved_good()
    assert running.known.good.content == config.content


async def test_applier_knows_the_last_good_configuration_before_any_round(site, running, config):
    await running.known.save_as_good(config)
    async with applying(site) as applier:
        await eventually_async(lambda: applier.running is not None)
        assert applier.running.content == config.content


async def test_last_good_configuration_is_known_although_it_cannot_be_saved(site, running, config, caplog):
    (site.directory / GOOD_NAME).mkdir()
    await running.known.save_as_good(config)
    assert "cannot save" in caplog.messages[-1]
    await running.known.load_saved_good()
    assert running.known.good is config
    assert all(GOOD_NAME in record.reason for record in caplog.records)
