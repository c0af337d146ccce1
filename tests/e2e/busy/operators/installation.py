"""Installs one row as an operator would, who follows each line that ``gossip-lb check`` advises."""

import csv
import json
import os
import re
import signal
import tomllib

from tests.applications import busy_server
from tests.e2e.busy.changes import reloading, write_certificate
from tests.e2e.busy.operators.clients import Client
from tests.e2e.busy.trial import HTTPS
from tests.e2e.departures.grid import haproxy_folder
from tests.e2e.departures.trial import LEAVE_TIMEOUT
from tests.support.certificates import authority, client_context, issue
from tests.support.load import HOST_NAME, HTTPS_PORT
from tests.support.site import APPLICATION_PORT, BALANCER, TIMEOUT
from tests.support.waiting import eventually

OWN_CONFIG = f"""\
global
    stats socket {{folder}}/a level admin expose-fd listeners
{{peers}}
defaults
    mode http
    timeout connect 5s
    timeout client 10m
    timeout server 1m
    # advice
frontend site
    bind {{address}}:{HTTPS_PORT} ssl crt {{folder}}/certificates/shop.pem {{bind_options}}
    default_backend web
backend web
    balance roundrobin
    default-server weight 100
"""
PEERS = "    localpeer lb\npeers local\n    peer lb {address}:10000"
GENERATED = '[lb.haproxy]\ntimeout_http_keep_alive = "10m"\ntimeout_client = "10m"\n'
WARM = 65
"""Percent of its weight from which a server in slow start counts as being in rotation."""


class Installation:
    """The load balancer of `row`, and its hosts. `program` is the `gossip-lb` of any release."""

    def __init__(self, site, row, haproxy, program=BALANCER):
        self.site, self.row = site, row
        self.balancer = site.new_balancer({"backend": "web"}, program)
        self.balancer.env["PATH"] = f"{haproxy_folder(haproxy)}:{os.environ['PATH']}"
        self.tls = client_context()
        self._ports = {}
        self._authorities = []
        self.add_authority()
        self.issue_internal_certificate()
        write_certificate(self.balancer, days=60)
        self.static = self.new_host(1)
        if row.mentions("{static}"):
            self.start_application(self.static)
        if row.own_lines is None:
            self.balancer.start(self._settings(), None)
        else:
            self.balancer.start("", self._advised_config())

    def client(self, source, **options):
        return Client(self.balancer.address, source, self.tls, **options)

    def new_host(self, servers):
        ports = range(APPLICATION_PORT, APPLICATION_PORT + servers)
        flags = {"service": [f"web={port}" for port in ports], "leave-timeout": LEAVE_TIMEOUT}
        host = self.site.new_host(flags=flags)
        if self.row.mentions("default-server ssl"):
            host.env["CERTIFICATE"] = str(self.balancer.folder / "internal.pem")
        self._ports[host] = ports
        return host

    def servers_of(self, *hosts):
        return {f"{host.address}:{port}" for host in hosts for port in self._ports[host]}

    def join(self, *hosts):
        for host in hosts:
            self.start_application(host)
            host.start_daemon()
        self.wait_until_in_rotation(*hosts)
        self.wait_until_applied()

    def wait_until_applied(self):
        """Wait until the worker runs haproxy.cfg. On HAProxy 2.6, a new server has no cookie before that."""

        def digests():
            return set(
                json.loads(self.balancer.command("status", "--format=json").stdout)["digests"].values()
            )

        self._wait(lambda: len(digests()) == 1)

    def start_application(self, host):
        host.serve(*busy_server.command(host.address, *self._ports[host]))

    def crash(self, host):
        host.server.kill()
        host.server.wait(TIMEOUT)
        self._wait(lambda: host.address not in self.balancer.in_rotation())

    def wait_until_in_rotation(self, *hosts):
        def warm_servers():
            rows = csv.DictReader(self.balancer.ask_haproxy("show stat -1 4 -1").splitlines())
            return {row["addr"] for row in rows if row["status"] == "UP" and int(row["weight"]) >= WARM}

        self._wait(lambda: warm_servers() >= self.servers_of(*hosts))
        self._wait(lambda: all(each in self.balancer.config.read_text() for each in self.servers_of(*hosts)))

    def reload(self):
        """Lengthen a timeout, which needs a reload."""
        self.wait_for_stick_table()
        path = self.balancer.settings if self.row.own_lines is None else self.balancer.config
        with reloading(self.balancer):
            edited = path.with_name("edited")
            edited.write_text(
                re.sub(r"\b(\d\d)m\b", lambda old: f"{int(old[1]) + 1}m", path.read_text(), count=1)
            )
            edited.replace(path)
            if self.row.own_lines is None:
                self.balancer.daemon.send_signal(signal.SIGHUP)

    def wait_for_stick_table(self):
        """Wait for the end of the worker's first synchronization. Before that, it hands over no table."""
        if self.row.mentions("peers"):
            self._wait(
                lambda: re.search(r"id=local .*flags=0x\w*[37bf]\b", self.balancer.ask_haproxy("show peers"))
            )

    def add_authority(self):
        self._authorities.append(authority(f"internal {len(self._authorities)}"))
        (self.balancer.folder / "ca.pem").write_bytes(b"".join(each.pem for each in self._authorities))

    def issue_internal_certificate(self):
        """Give new clients' connections and restarted applications a certificate of the newest authority."""
        path = self.balancer.folder / "internal.pem"
        path.write_bytes(issue("web.internal", issuer=self._authorities[-1]).combined)
        self.tls.load_cert_chain(path)

    def _settings(self):
        parts = [GENERATED, self.row.settings]
        if self.row.mentions("frontends"):
            self.balancer.flags["listen"] = None
        else:
            parts.append(HTTPS.replace(f"{HTTPS_PORT}", f"{HTTPS_PORT} {self.row.bind_options}".strip()))
        return self._fill("".join(line for part in parts for line in _dotted_lines(tomllib.loads(part))))

    def _advised_config(self):
        balancer = self.balancer
        config = self._fill(f"{OWN_CONFIG}{self.row.own_lines}\n")
        balancer.config.write_text(config)
        check = balancer.run(*balancer.program, "check", "--backend=web", f"--config-path={balancer.config}")
        assert "user-managed" in check.stdout, check
        for advised in re.findall(r"\b(?:add|and) '([^']+)'", " ".join(check.stdout.split())):
            line = advised.replace("PATH", "/healthz").replace("NAME", HOST_NAME)
            if line.startswith("sni "):
                config += f"    default-server {line}\n"
            else:
                config = config.replace("# advice", f"{line}\n    # advice")
        return config

    def _fill(self, text):
        values = {
            "{peers}": PEERS if self.row.mentions("peers") else "",
            "{bind_options}": self.row.bind_options,
            "{static}": f"{self.static.address}:{APPLICATION_PORT}",
        }
        for name, value in values.items():
            text = text.replace(name, value)
        return self.balancer.fill(text)

    def _wait(self, condition):
        eventually(condition, what=self.balancer.status)


def _dotted_lines(table, prefix=""):
    """Yield `table` as TOML without headers, so that several texts can add keys to one table."""
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _dotted_lines(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key} = {json.dumps(value, separators=(', ', ' = '))}\n"
