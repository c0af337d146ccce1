"""The images' ``healthcheck``."""

import socket
import sys

import pytest

from gossip.run import health_marker, healthcheck
from gossip.run.health_marker import HealthMarker


@pytest.fixture
def marker(monkeypatch, tmp_path):
    """A marker of a ready agent. Its name differs from that of the parents which other tests run."""
    monkeypatch.setattr(health_marker, "_address", lambda: f"\0{hash(tmp_path)}")
    monkeypatch.setattr(healthcheck, "PASSED_FILE", str(tmp_path / "passed"))
    monkeypatch.setattr(sys, "argv", ["healthcheck"])
    made = HealthMarker()
    made.update(is_healthy=True)
    yield made
    made.update(is_healthy=False)


@pytest.fixture
def listener(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as made:
        monkeypatch.setenv("PORT", str(made.getsockname()[1]))
        yield made


@pytest.mark.parametrize(
    ("variables", "port"),
    [
        ({"PORT": "81", "GOSSIP_TAGS": "port=82"}, "81"),
        ({"PORT": "", "GOSSIP_TAGS": "export=1,port=82,role=backend"}, "82"),
        ({"GOSSIP_TAGS": "port=http"}, ""),
        ({}, ""),
    ],
)
def test_port_comes_from_the_variable_or_the_tag(variables, port):
    assert healthcheck.application_port(variables) == port


def test_check_fails_without_a_ready_agent(marker, listener):
    assert healthcheck.main() == 0
    marker.update(is_healthy=False)
    assert healthcheck.main() == 1


def test_check_after_a_success_watches_until_the_port_closes(marker, listener, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["healthcheck", "--watch"])
    monkeypatch.setattr(healthcheck, "MAX_GAP", 3600)
    monkeypatch.setattr(healthcheck.time, "sleep", lambda _: listener.close())
    assert healthcheck.main() == 0
    assert healthcheck.main() == 1
