"""The README's site hides restarts and rebuilds. A crash fails only requests that a server had received."""

import json
import shutil
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import BASES
from tests.e2e.containers.readme_site import write_site
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.support.paths import APPLICATIONS
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(1500), NEEDS_RIG]

APPLICATION = APPLICATIONS / "ledger.py"
GRACEFUL = {
    "restart": "docker compose restart web",
    "rebuild": "date +%N >release; docker compose up -d --build web",
}
CRASHES = {
    "kill": "docker compose kill web; sleep 2; docker compose start web",
    "crash": """for id in $(docker compose ps -q web); do
        docker exec $id sh -c 'kill -9 $(cat /pid)' || true &
    done; wait""",
}


def write_project(directory: Path, replicas: int) -> None:
    command = 'CMD ["sh", "-c", "echo $$ >/pid; exec python3 /ledger.py serve"]'
    write_site(directory, f"FROM {BASES[1]}", f"COPY ledger.py release /\n{command}")
    web = {"volumes": ["./ledger:/ledger"], "deploy": {"replicas": replicas}}
    (directory / "compose.override.yaml").write_text(json.dumps({"services": {"web": web}}))
    shutil.copy(APPLICATION, directory)
    (directory / "release").touch()
    (directory / "ledger").mkdir()
    (directory / "ledger/received").touch()


class ReadmeSite:
    """The README's first site on one host."""

    def __init__(self, rig, directory, compose_v2, replicas):
        (self.host,) = rig.hosts
        self.type = lambda commands: rig.type(self.host, commands, directory, compose_v2)
        self.replicas = replicas
        self.ledger = directory / "ledger/received"
        self.type("docker compose up -d")
        self.haproxy = self.type("docker compose ps -q haproxy")
        self.pid = self.host.docker("inspect", "-f", "{{.State.Pid}}", self.haproxy)
        self.wait_until_served()

    def rows(self):
        fetch = f"nsenter -n -t {self.pid} curl -fs 'http://127.0.0.1:8404/;csv' || true"
        return [line.split(",") for line in self.host.sh(fetch).splitlines()]

    def wait_until_served(self):
        def is_served():
            servers = {row[1]: row[17] for row in self.rows() if row[0] == "web"}
            names = self.host.docker("ps", "-q", "--filter=name=-web-").split()
            return len(names) == self.replicas and all(servers.get(name) == "UP" for name in names)

        eventually(is_served, 120, "all web containers serve")

    def received(self):
        return Counter(self.ledger.read_text().split())

    def wait_for_requests(self, count):
        before = self.received().total()
        eventually(lambda: self.received().total() >= before + count, 120, "requests are served")

    def reload_while_waiting(self, action):
        """Reload HAProxy once a request waits, or else when `action` has ended. Return whether one waited."""

        def is_waiting():
            return any(row[:2] == ["web", "lb:wait"] and row[4] != "0" for row in self.rows())

        eventually(lambda: is_waiting() or action.done(), 300)
        has_waited = is_waiting()
        self.host.docker("exec", self.haproxy, "s6-svc", "-2", "/run/service/app")
        return has_waited

    def under_load(self, commands, *, reloads):
        """Run `commands`, and return the client's report."""
        send = [*self.host.client, sys.executable, str(APPLICATION), "send"]
        with (
            subprocess.Popen(send, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client,
            ThreadPoolExecutor() as pool,
        ):
            self.wait_for_requests(40)
            action = pool.submit(self.type, commands)
            reloaded = reloads and self.reload_while_waiting(pool.submit(self._finish, action))
            self._finish(action)
            self.wait_until_served()
            return json.loads(client.communicate(timeout=180)[0]) | {"reloaded while waiting": reloaded}

    def _finish(self, action):
        action.result()
        self.wait_for_requests(60)


@pytest.mark.needs("curl")
@pytest.mark.parametrize("replicas", [1, 3])
def test_only_requests_that_a_crashed_server_had_received_fail(images, compose_v2, tmp_path, replicas):
    write_project(tmp_path, replicas)
    with docker_hosts(1) as rig:
        rig.hosts[0].load(BASES[1], build_agent(images), f"{images.prefix}-haproxy", prefix=images.prefix)
        site = ReadmeSite(rig, tmp_path, compose_v2, replicas)
        wrong = []
        for reloads in (False, False, False, True):
            for name, commands in (GRACEFUL | CRASHES).items():
                report = site.under_load(commands, reloads=reloads)
                sys.stdout.write(f"{replicas} replicas, {name}: {report}\n")
                failed = report["failed"]
                if name in CRASHES:
                    # A 502 shows that the host had the request, even if the application had not read it yet.
                    received = site.received()
                    failed = [each for each in failed if each not in received and failed[each] != 502]
                wrong += [(name, request) for request in failed]
        assert wrong == []
        assert [
            each for each, count in site.received().items() if count > 1 and each.startswith("POST")
        ] == []
