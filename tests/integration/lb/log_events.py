"""Helpers that select the load balancer's log records by event."""

import logging

import pytest


def logged(caplog: pytest.LogCaptureFixture, event: str) -> list[logging.LogRecord]:
    """Return the log records of `event`. The log keys are attributes of each record."""
    return [record for record in caplog.records if getattr(record, "event", "") == event]


def messages(caplog: pytest.LogCaptureFixture, event: str) -> list[str]:
    """Return the message of each `event` record."""
    return [record.getMessage() for record in logged(caplog, event)]


def reasons(caplog: pytest.LogCaptureFixture, event: str) -> list[str]:
    """Return the reason of each `event` record."""
    return [record.reason for record in logged(caplog, event)]
