"""Each wait of deploy/compose/update says every 15 s what it waits for."""

import fcntl
import re
import signal

import pytest

from tests.integration.update.fake_docker import UPDATE, FakeDocker, Release

pytestmark = pytest.mark.needs("bash", "flock")


@pytest.fixture
def docker(tmp_path) -> FakeDocker:
    return FakeDocker(tmp_path / "my shop")


def reported_periods(output: str, subject: str) -> list[int]:
    """Return how many periods of 15 s had passed at each line about `subject`."""
    seconds = re.findall(rf"(?m)^update: still waiting for {subject} \((\d+) s\)$", output)
    return [int(each) // 15 for each in seconds]


def test_wait_for_the_health_check_is_reported(docker):
    docker.up("running")
    docker.release = Release("new", health=lambda age: "starting" if age < 40 else "healthy")
    assert reported_periods(docker.update()[1], "Docker's health check of shop-web-2") == [1, 2]


@pytest.mark.parametrize(
    ("has_labels", "check_code", "event", "subject"),
    [
        (False, 0, "stop shop-web-1.superseded", "shop-web-1 to drain and stop"),
        (True, 0, "drain shop-web-1.superseded", "shop-web-1 to drain and stop"),
        (False, 1, "drain shop-web-2.unchecked", "shop-web-2 to drain"),
        (False, 1, "stop shop-web-2.unchecked", "shop-web-2 to drain and stop"),
    ],
    ids=["old", "labelled", "rejected-drain", "rejected-stop"],
)
def test_wait_for_a_removal_is_reported(docker, has_labels, check_code, event, subject):
    docker.has_labels = has_labels
    docker.up("running")
    docker.release, docker.slow_event = Release("new", check_code=check_code), event
    code, output = docker.update()
    assert code == check_code
    assert reported_periods(output, subject)[:2] == [1, 2]


def test_wait_for_the_lock_is_reported(docker, tmp_path):
    docker.up("running")
    docker.update()
    (path,) = tmp_path.glob("*/*.lock")
    with path.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        code, output = docker.update()
    assert code == 1
    assert reported_periods(output, "another update of web to end")[:2] == [1, 2]


def test_signal_during_a_stop_lets_that_stop_finish(docker):
    """A second `docker stop` would signal the application again, which may then abort its requests."""
    docker.up("running")
    docker.slow_event = docker.kill_after = "stop shop-web-1.superseded"
    docker.kill_signal = signal.SIGTERM
    code, output = docker.update()
    assert code == 143
    assert -1 < output.find("to drain and stop (3") < output.rfind("draining and removing")


def test_stop_that_a_killed_update_has_begun_keeps_neither_its_output_nor_its_lock_open(docker):
    docker.up("running")
    docker.slow_event = docker.kill_after = "stop shop-web-1.superseded"
    docker.kill_signal = signal.SIGUSR1  # the shell below then kills only the script's own process
    code, output = docker.sh(f"""
        mkfifo output
        '{UPDATE}' web >output 2>&1 &
        trap 'kill -KILL $!' USR1
        exec <output
        wait
        timeout 20 cat >&2 && flock -w 20 "$TMPDIR"/*.lock true""")
    assert code == 0, output
    assert "draining and removing" in output
    assert "replaced" not in output
