"""Readiness notifications for s6 and systemd."""

import logging
import os
import socket

import pytest

from gossip.errors import ConfigError
from gossip.serving.readiness import STOPPING, announce_ready, check_ready_fd, notify


def test_readiness_writes_a_newline_and_closes_the_descriptor():
    reading, writing = os.pipe()
    announce_ready(writing, {})
    assert os.read(reading, 10) == b"\n"
    assert os.read(reading, 10) == b""
    os.close(reading)


def test_a_closed_descriptor_is_a_warning(caplog):
    reading, writing = os.pipe()
    os.close(reading)
    os.close(writing)
    announce_ready(writing, {})
    assert caplog.records[0].getMessage() == "cannot announce readiness"


def test_supervisor_is_notified_over_its_socket(tmp_path):
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(path)
        supervisor.settimeout(5)
        announce_ready(None, {"NOTIFY_SOCKET": path})
        notify(STOPPING, {"NOTIFY_SOCKET": path})
        assert supervisor.recv(100) == b"READY=1"
        assert supervisor.recv(100) == b"STOPPING=1"


def test_an_abstract_socket_works_as_well():
    name = f"gossip-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(f"\0{name}")
        supervisor.settimeout(5)
        notify(b"READY=1", {"NOTIFY_SOCKET": f"@{name}"})
        assert supervisor.recv(100) == b"READY=1"


def test_a_supervisor_that_is_gone_is_a_warning(caplog, tmp_path):
    with caplog.at_level(logging.WARNING):
        notify(b"READY=1", {"NOTIFY_SOCKET": str(tmp_path / "gone")})
    assert caplog.records[0].getMessage() == "cannot notify the supervisor"


def test_nothing_is_sent_without_a_supervisor(caplog):
    notify(b"READY=1", {})
    announce_ready(None, {})
    assert not caplog.records


def test_ready_fd_must_be_open_at_startup():
    reading, writing = os.pipe()
    check_ready_fd(writing)
    check_ready_fd(None)
    os.close(reading)
    os.close(writing)
    for closed in (writing, 2**40):
        with pytest.raises(ConfigError, match=f"ready_fd {closed} is not an open descriptor"):
            check_ready_fd(closed)
