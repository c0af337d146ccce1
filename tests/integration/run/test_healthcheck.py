"""The images' ``healthcheck``."""

import socket
import sys
import time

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
    for is_healthy in (True, False, False, True, True):
        marker.update(is_healthy=is_healthy)
        assert healthcheck.main() == (0 if is_healthy else 1)


def test_check_after_a_success_watches_until_the_port_closes(marker, listener, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["healthcheck", "--watch"])
    monkeypatch.setattr(healthcheck, "MAX_GAP", 3600)
    monkeypatch.setattr(healthcheck.time, "sleep", lambda _: listener.close())
    assert healthcheck.main() == 0
    assert healthcheck.main() == 1
    monkeypatch.delenv("PORT")
    monkeypatch.setattr(healthcheck.time, "sleep", lambda _: pytest.fail("a recovery is reported at once"))
    assert healthcheck.main() == 0


@pytest.mark.parametrize(
    ("first", "age", "second"),
    [
        ([], 0, ["--watch"]),
        (["--watch"], 0, []),
        (["--watch"], 7200, ["--watch"]),
        (["--watch"], -7200, ["--watch"]),
    ],
    ids=["after-manual-check", "manual-check", "after-pause", "clock-set-back"],
)
def test_any_other_check_probes_only_once(marker, listener, monkeypatch, first, age, second):
    monkeypatch.setattr(healthcheck, "MAX_GAP", 3600)
    monkeypatch.setattr(healthcheck.time, "sleep", lambda _: listener.close())
    sys.argv[1:] = first
    assert healthcheck.main() == 0
    later = time.time() + age + 1
    monkeypatch.setattr(healthcheck.time, "time", lambda: later)
    sys.argv[1:] = second
    assert healthcheck.main() == 0


@pytest.mark.parametrize(("port", "code"), [("", 0), ("http", 1), ("65536", 1)])
def test_check_needs_no_port_but_fails_with_an_invalid_one(marker, monkeypatch, port, code):
    monkeypatch.setenv("PORT", port)
    assert healthcheck.main() == code
