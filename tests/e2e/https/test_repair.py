"""After a failed order, `gossip-lb reload` starts the next one, within the limits of a strict authority."""

import json
import os
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from signal import SIGHUP

import pytest
from msgspec.structs import replace

from lb.certificates.automatic.scheduler import DAY
from lb.certificates.automatic.storage import Storage
from tests.e2e.https.manual import API, SHOP
from tests.support.certificates import client_context
from tests.support.http_client import request
from tests.support.isolation import free_block
from tests.support.strict_authority import StrictAuthority, strict_authority
from tests.support.waiting import TIMEOUT, NotReadyError, eventually

pytestmark = [pytest.mark.system, pytest.mark.needs("haproxy"), pytest.mark.timeout(300)]

PROGRAM = Path(sys.executable).with_name("gossip-lb")
HTTP_PORT, HTTPS_PORT = 8080, 8443
RELOADED = "load balancer configuration reloaded"


class Balancer:
    """gossip-lb and its HAProxy on a loopback address. `dns` has the names that point to that address."""

    def __init__(self, authority: StrictAuthority, directory: Path) -> None:
        self.authority, self.directory = authority, directory
        self.address = f"{free_block()}.1"
        self.dns: set[str] = set()
        self.process: subprocess.Popen[bytes] | None = None
        authority.fetch = self._fetch

    def _fetch(self, name: str, path: str) -> str:
        if name not in self.dns:
            raise ConnectionRefusedError("connection refused")
        return request((self.address, HTTP_PORT), path, {"Host": name}).text

    def start(self, *names: str) -> None:
        settings = {
            "acme_email": f"ops@{SHOP}",
            "acme_directory": self.authority.url,
            "acme_ca_file": str(self.authority.ca_file),
            "master_socket": str(self.directory / "m"),
            "admin_socket": str(self.directory / "a"),
            "listen": [f"{self.address}:{HTTP_PORT}"],
            "stats_bind": "",
            "https.listen": [f"{self.address}:{HTTPS_PORT}"],
            **{f'routes."{name}"': "web" for name in names},
        }
        lines = (f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
        (self.directory / "lb.toml").write_text("[lb]\n" + "".join(lines))
        agent = f"--node lb-1 --bind {self.address} --rpc-addr {self.address}:7373"
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(
                self._command(f"run --lb-config lb.toml {agent} --start-haproxy --stop-haproxy-on-exit"),
                cwd=self.directory,
                env=os.environ | {"no_proxy": "*"},
                stdout=log,
                stderr=log,
            )

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            self.process.wait(TIMEOUT)

    def _command(self, words: str) -> list[str | Path]:
        return [PROGRAM, *words.split(), "--config-path", self.directory / "haproxy.cfg"]

    def log(self) -> str:
        return (self.directory / "log").read_text()

    def reload(self) -> None:
        subprocess.run(self._command("reload"), check=True, timeout=TIMEOUT)

    def problems(self) -> str:
        command = self._command("status --format json")
        status = subprocess.run(command, capture_output=True, check=False, timeout=TIMEOUT).stdout
        if not status:
            raise NotReadyError("gossip-lb does not respond")
        return "\n".join(json.loads(status)["certificates"]["problems"])

    def is_trusted(self, name: str) -> bool:
        try:
            with socket.create_connection((self.address, HTTPS_PORT), TIMEOUT) as connection:
                client_context().wrap_socket(connection, server_hostname=name).close()
        except (ssl.SSLError, ConnectionError):
            return False
        return True


@pytest.fixture
def balancer(tmp_path_factory) -> Iterator[Balancer]:
    directory = tmp_path_factory.mktemp("lb")  # a socket's path must be short
    with strict_authority(directory) as authority:
        balancer = Balancer(authority, directory)
        yield balancer
        balancer.stop()


def test_reload_after_a_repair_gives_trusted_https_but_a_restart_does_not(balancer) -> None:
    authority = balancer.authority
    storage = Storage(balancer.directory, authority.url)
    balancer.start(SHOP)
    eventually(lambda: "cannot order" in balancer.log(), what=balancer.log)
    balancer.stop()
    record = storage.load(storage.path_of(SHOP))
    storage.save(SHOP, replace(record, failures=40, failed_validations=40, retry_at=time.time() + DAY))
    balancer.dns = {SHOP, API}
    balancer.start(SHOP, API)
    eventually(lambda: balancer.is_trusted(API), what=balancer.log)
    assert [order.name for order in authority.orders if order.status != "invalid"] == [API]
    assert f"{SHOP}: connection refused; next attempt at" in balancer.problems()

    balancer.reload()
    eventually(lambda: balancer.is_trusted(SHOP), what=balancer.log)
    assert "cannot order" not in balancer.problems()


def test_hundred_reloads_stay_within_the_limits(balancer) -> None:
    authority = balancer.authority
    balancer.start(SHOP)
    for count in range(1, 101):
        failures = min(count, 5)
        eventually(lambda least=failures: balancer.log().count("cannot order") >= least, what=balancer.log)
        balancer.process.send_signal(SIGHUP)  # the command would take longer to start than the reload
        eventually(lambda least=count: balancer.log().count(RELOADED) >= least, what=balancer.log)
    assert (authority.failed_validations, len(authority.orders)) == (5, 5)
    assert authority.limits.rejections == []
    assert "next attempt at" in balancer.problems()
