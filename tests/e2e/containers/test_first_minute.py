"""What a new user sees of the HAProxy image: its first start, its log, its variables and its stop."""

import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from tests.e2e.containers.engine import Container, EngineError, docker
from tests.e2e.containers.site import get
from tests.e2e.containers.supervision_harness import is_ready, requests_at_servers
from tests.support.http_client import urlopen
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

SEED = ("--network-alias", "first-minute")
JOIN = ("-e", "GOSSIP_RETRY_JOIN=first-minute")
ALARM = re.compile("ALERT|WARNING|DOWN|level=error")


def serving(balancer: Container) -> set[str]:
    """Return the containers that answer some requests, or nothing if a request fails."""
    with suppress(OSError):
        return {str(get((balancer.address, 8080))["host"]) for _ in range(6)}
    return set()


@pytest.mark.parametrize("wait", ["off", "30s"])
def test_healthy_start_has_no_reload_and_no_alarm_but_a_failure_is_logged_once(starter, wait):
    with ExitStack() as stack:
        webs = [stack.enter_context(starter("web").start(options=JOIN)) for _ in range(3)]
        options = (*SEED, "-e", f"GOSSIP_LB_WAIT_FOR_SERVER={wait}")
        balancer = stack.enter_context(starter("haproxy").start(options=options))
        eventually(lambda: is_ready(balancer), what="the load balancer is ready")
        eventually(lambda: serving(balancer) == {web.id for web in webs}, what="all containers serve")
        lines = balancer.logs.splitlines()
        assert [line for line in lines if ALARM.search(line) or "Reloading" in line] == []
        assert max(Counter(line.rpartition(" : ")[2] for line in lines).values()) == 1

        balancer.execute("s6-svc", "-p", "/run/service/agent")  # only the health check notices the failure
        webs[0].kill()
        failure = f"Server web/{webs[0].id} is DOWN"
        eventually(lambda: failure in balancer.logs, what=lambda: balancer.logs)
        balancer.execute("s6-svc", "-c", "/run/service/agent")
        balancer.stop()
        assert balancer.logs.count(failure) == 1


def test_variables_set_the_cookie_and_the_stop_timeout(starter):
    variables = ("-e", "GOSSIP_LB_BACKEND_WEB_STICKY_COOKIE=SRV", "-e", "GOSSIP_LB_STOP_TIMEOUT=60s")
    with (
        starter("haproxy").start(options=(*SEED, *variables)) as balancer,
        starter("web").start(options=JOIN),
        ThreadPoolExecutor() as pool,
    ):
        url = f"http://{balancer.address}:8080/"
        eventually(lambda: serving(balancer), what="the container serves")
        with urlopen(url, timeout=10) as response:
            assert any(cookie.startswith("SRV=") for cookie in response.headers.get_all("Set-Cookie"))
        slow = pool.submit(urlopen, f"{url}?delay=10", timeout=60)
        eventually(lambda: requests_at_servers(balancer), what="the request is at the server")
        docker("stop", "-t", "90", balancer.id, timeout=120)
        with slow.result() as response:
            assert response.status == 200
        assert balancer.exit_code == 0


def test_check_fails_if_the_settings_file_has_become_unreadable(starter, tmp_path):
    tmp_path.chmod(0o755)
    (tmp_path / "lb.toml").touch()
    (tmp_path / "lb.toml").chmod(0o644)
    with starter("haproxy").start(options=("-v", f"{tmp_path}:/etc/gossip:ro")) as balancer:
        eventually(lambda: is_ready(balancer), what="the load balancer is ready")
        (tmp_path / "lb.toml").chmod(0)
        with pytest.raises(EngineError, match=r"FAIL .*cannot read /etc/gossip/lb\.toml"):
            balancer.execute("gossip-lb", "check")
