"""A load balancer that orders its certificates from the test's own Pebble."""

import json
import os
import re
import subprocess
import sys

from msgspec.structs import replace

from lb.certificates.automatic.storage import Storage
from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import SHOP
from tests.support.certificates import ROOT_CA
from tests.support.waiting import NotReadyError, eventually

CHALLENGES = "/.well-known/acme-challenge"


class Balancer:
    """A load balancer that orders from `authority`."""

    def __init__(self, host, authority: Authority, names=(SHOP,), more: str = "") -> None:
        self.host, self.authority = host, authority
        self.config = host.directory / "haproxy.cfg"
        (host.directory / "ca.pem").write_bytes(ROOT_CA.pem)
        host.env |= {
            "GOSSIP_LB_ACME_DIRECTORY": authority.url,
            "GOSSIP_LB_ACME_CA_FILE": str(host.directory / "ca.pem"),
            "GOSSIP_LB_MIN_RELOAD_INTERVAL": "1s",
            "GOSSIP_HTTP": "127.0.0.1:7374",
        }
        self.configure(names, more)

    def configure(self, names, more: str = "", email: str = f"ops@{SHOP}") -> None:
        routes = "".join(f'"{name}" = "web"\n' for name in names)
        settings = f'[lb]\nacme_email = "{email}"\n[lb.routes]\n{routes}{more}'
        (self.host.directory / "lb.toml").write_text(settings)

    def start(self, options: str = "") -> "Balancer":
        self.process = self.host.start_balancer(f"{options} --config-path {self.config}")
        return self

    def kill(self) -> None:
        """Kill gossip-lb, but not HAProxy."""
        self.process.kill()
        self.process.wait()

    def restart_with_renewal_due(self, name: str, options: str) -> None:
        """Make the certificate of `name` due. A short lifetime would instead expire on a slow machine."""
        self.kill()
        storage = Storage(self.host.directory, self.authority.url)
        record = storage.load(storage.path_of(name))
        storage.save(name, replace(record, certificate=replace(record.certificate, ordered_at=0, renew_at=0)))
        self.start(options)

    def command(self, words: str) -> str:
        return self.host.sh(f"gossip-lb {words} --config-path {self.config}")

    def get(self, name: str, output: str = "%{http_code}", root=None) -> str:
        """Send a request that verifies the certificate. Raise NotReadyError if the connection fails."""
        options = f"--cacert {root or self.authority.root} --connect-to ::{self.host.address}: -m 20"
        return self.host.sh(f"curl -sS {options} -o /dev/null -w '{output}' https://{name}/")

    def get_plain(self, name: str, path: str = "/") -> str:
        return self.host.sh(
            f"curl -sS -w ' %{{http_code}}' -H 'Host: {name}' http://{self.host.address}{path}"
        )

    def serial(self, name: str) -> str:
        return re.search(r"Serial Number:(\S+)", self.get(name, "%{certs}"))[1]

    def wait_until_served(self, *names: str) -> None:
        for name in names:
            eventually(lambda name=name: self.get(name), 120, lambda: self.host.log("gossip-lb"))

    def problems(self) -> str:
        # The exit code is not 0 for a site without servers.
        status = self.host.sh(f"gossip-lb status --format json --config-path {self.config} || true")
        if not status:
            raise NotReadyError("gossip-lb does not respond")
        return "\n".join(json.loads(status)["certificates"]["problems"])

    def wait_for_problem(self, text: str) -> None:
        eventually(lambda: text in self.problems(), what=lambda: self.host.log("gossip-lb"), interval=0.5)

    def clients(self) -> list[str]:
        """Return the ACME client processes on this host."""
        return self.processes_with("automatic[.]client", "cmdline")

    def processes_with(self, pattern: str, *names: str) -> list[str]:
        """Return the files /proc/PID/NAME of this host's processes that contain `pattern`."""
        pids = subprocess.check_output(["ip", "netns", "pids", self.host.namespace], text=True).split()
        files = [f"/proc/{pid}/{name}" for pid in pids for name in names]
        command = ["grep", "-ls", pattern, os.devnull, *files]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()


def new_balancer(new_host, names=(SHOP,), **options) -> Balancer:
    host = new_host("lb-1")
    return Balancer(host, Authority(new_host("pebble"), host.address, **options), names)


def start_application(new_host, balancer: Balancer, service: str = "web") -> None:
    """Start a web server that has a file for the challenge ``forged``, and wait until it gets requests."""
    web = new_host("web-1")
    (web.directory / f"site{CHALLENGES}").mkdir(parents=True)
    (web.directory / f"site{CHALLENGES}/forged").write_text("forged")
    web.start("web", f"{sys.executable} -m http.server -d site 8000")
    agent = f"--node web-1 --bind {web.address} --retry-join {balancer.host.address} --retry-interval 1s"
    web.start("agent", f"gossip agent {agent} --service {service}=8000")
