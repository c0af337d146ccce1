"""How the entrypoint `init` reacts to signals and to the death of its application.

These tests wait for conditions and measure no times, so they can run in parallel with other tests.
"""

import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.e2e.containers.build import build_dockerfile
from tests.e2e.containers.engine import ROOT, Images, Standalone, docker
from tests.e2e.containers.supervision_harness import is_ready, requests_at_servers
from tests.support.waiting import eventually

NO_PORT = ("-e", "GOSSIP_TAGS=", "-e", "PORT=")
"""An application without a port counts as ready as soon as it runs."""
GET = """import http.client, sys
connection = http.client.HTTPConnection(sys.argv[1], timeout=10)
connection.request("GET", "/?delay=" + sys.argv[2])
print(connection.getresponse().status)"""

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def standalone(images: Images, standalone_network: str) -> Standalone:
    """A launcher for containers of the example application under `init`."""
    text = f'FROM {images.prefix}-web\nENTRYPOINT ["init"]\nCMD ["python3", "/srv/app/app.py"]'
    return Standalone(standalone_network, build_dockerfile(images, "web-init", text), standalone_network)


def test_crash_looping_application_stops_the_container_with_its_exit_code(standalone: Standalone) -> None:
    with standalone.start("sh", "-c", "exit 7") as container:
        eventually(lambda: not container.is_running, 60, "the container ends")
        assert container.exit_code == 7
        assert container.logs.count("the application exited: restarting it") == 5
        assert "the application exited six times in a minute: stopping the container" in container.logs


def test_application_that_ignores_sigterm_is_killed_within_the_grace_time(standalone: Standalone) -> None:
    with standalone.start(
        "sh", "-c", "trap '' TERM; while :; do sleep 1; done", options=NO_PORT
    ) as container:
        eventually(lambda: is_ready(container), 60, "the agent is ready")
        container.stop(grace=60)
        assert container.exit_code == 137
        assert "stopped" in container.logs


def test_arguments_reach_the_application_as_they_are(standalone: Standalone) -> None:
    script = "printf '<%s>' \"$@\"; echo; exec sleep 60"
    with standalone.start("sh", "-c", script, "-", "it's", 'a "b"  c', "$HOME", "") as container:
        eventually(lambda: "<" in container.logs, what="the application runs")
        assert """<it's><a "b"  c><$HOME><>""" in container.logs


def test_agent_is_not_restarted_after_a_leave_and_the_application_keeps_serving(
    standalone: Standalone,
) -> None:
    with standalone.start() as container:
        eventually(lambda: is_ready(container), what="the agent is ready")
        container.execute("gossip", "leave")
        eventually(lambda: "is not restarted" in container.logs, what="the agent has left")
        assert container.execute("python3", "-c", GET, "127.0.0.1:8000", "0") == "200"
        assert container.stop() < 10
        assert container.exit_code == 0


@pytest.mark.parametrize(
    ("number", "effect"),
    [("HUP", "configuration reloaded"), ("USR1", "cannot dump a recording"), ("INT", '"stopped"')],
)
def test_signal_to_the_container_reaches_the_agent(standalone: Standalone, number: str, effect: str) -> None:
    with standalone.start() as container:
        eventually(lambda: is_ready(container), what="the agent is ready")
        docker("kill", "-s", number, container.id)
        eventually(lambda: effect in container.logs, 20, f"the agent obeys SIG{number}")


def test_shutdown_log_lines_have_timestamps(standalone: Standalone) -> None:
    with standalone.start() as container:
        eventually(lambda: is_ready(container), what="the agent is ready")
        container.stop()
        assert re.search(
            r"^ts=\d{4}-\d\d-\d\dT\S+Z level=info logger=init msg=\"stopped\" exit_code=0$",
            container.logs,
            re.MULTILINE,
        )


def test_balancer_image_has_every_service_file_of_its_source(starter: Callable[[str], Standalone]) -> None:
    source = ROOT / "images/haproxy"
    with starter("haproxy").start("60", options=("--entrypoint", "sleep")) as container:
        for file in filter(Path.is_file, source.rglob("*")):
            built = container.execute("cat", f"/opt/gossip/{file.relative_to(source)}")
            assert built == file.read_text().strip(), file


@pytest.mark.soak
def test_stopped_balancer_finishes_a_slow_request(starter: Callable[[str], Standalone]) -> None:
    with (
        starter("haproxy").start(options=("--network-alias", "slow-lb")) as balancer,
        starter("web").start(options=("-e", "GOSSIP_RETRY_JOIN=slow-lb")) as web,
        ThreadPoolExecutor(1) as pool,
    ):
        eventually(
            lambda: web.execute("python3", "-c", GET, "slow-lb:8080", "0") == "200", 60, "the site serves"
        )
        status = pool.submit(web.execute, "python3", "-c", GET, "slow-lb:8080", "4")
        eventually(lambda: requests_at_servers(balancer) == 1, what="the request has begun")
        balancer.stop()
        assert status.result() == "200"
