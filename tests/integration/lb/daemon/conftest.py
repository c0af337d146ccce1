"""Fixtures for the tests of `lb.daemon`."""

from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def _no_task_fails(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """Fail the test if a task has crashed. The daemon restarts such a task, so only the log shows it."""
    caplog.set_level("INFO")
    yield
    assert not [record for record in caplog.get_records("call") if "this is a bug" in record.getMessage()]


@pytest.fixture(autouse=True)
def _quick_file_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lb.daemon.watch.POLL_INTERVAL", 0.05)
    monkeypatch.setattr("lb.system.file_watch.UNRELATED_EVENT_PAUSE", 0.05)
