"""Loads sites from settings and files in one directory, without a running load balancer."""

import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from gossip.serf.members import MemberStatus
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.process.inspection import environment
from lb.haproxy.process.master_process import haproxy_command
from lb.policy.plan import MemberFact, Plan, PlanConfig, plan_members
from lb.settings.config import LbConfig
from lb.settings.loader import load_lb_config
from lb.site.load import prepare_site
from lb.site.model import Site
from tests.support import haproxy_program
from tests.support.real_haproxy import HOST
from tests.support.waiting import eventually

SHOP, ADMIN = "shop.example.com", "admin.example.com"
AUTHORITY = "https://ca.invalid/dir"
NOTHING = FileOnDisk(None, None)
SKIP_SYSTEM_CAS = "httpclient.ssl.verify none"
"""Without this global line, HAProxy spends most of its start on parsing the system's CAs."""
OWN = f"""global
    {SKIP_SYSTEM_CAS}
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend www
    bind {HOST}:8080
    default_backend web
backend web
    balance roundrobin
"""
"""A haproxy.cfg that the operator has written."""
TEMPLATE = """global
    setenv LB_DIGEST {{ digest }}
    stats socket {{ config.admin_socket }} level admin
frontend http
{% for bind in config.frontends[0].binds %}
    bind {{ bind|safe }}
{% endfor %}
{% for line in config.frontends[0].rules + route_lookup + route_table %}
    {{ line|safe }}
{% endfor %}
{% for backend in backends %}
backend {{ backend.name }}
{% if backend.health_check %}
    option httpchk {{ backend.health_check|safe }}
    # headers
{% endif %}
{% for server in backend.servers %}
    server {{ server.name }} {{ server.address }} id {{ server.id }} weight {{ server.weight }} check
{% endfor %}
{% endfor %}
"""
"""A small Jinja2 template. A test may replace the comment with the headers of the health check."""


class Host:
    """A directory with the settings, the files and the sockets of one load balancer."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.config = directory / "haproxy.cfg"
        self.master_socket = directory / "m.sock"

    def write(self, name: str, content: str | bytes) -> str:
        """Write a file, and return its path."""
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return str(path)

    def settings(self, text: str = "", **flags: object) -> LbConfig:
        """Return the settings for `flags`, and for `text` in the table ``[lb]``."""
        own = {
            "config_path": str(self.config),
            "master_socket": str(self.master_socket),
            "admin_socket": str(self.directory / "a.sock"),
            "acme_directory": AUTHORITY,
        }
        return load_lb_config(own | flags, Path(self.write("lb.toml", f"[lb]\n{text}")), {})

    def generated(self, text: str = "", found: FileOnDisk = NOTHING, **flags: object) -> Site:
        """Return a site with a generated haproxy.cfg."""
        flags = {"listen": (f"{HOST}:8080",), "stats_bind": "", **flags}
        return prepare_site(self.settings(text, **flags), found)

    def in_place(self, text: str = "", own: str = OWN, **flags: object) -> Site:
        """Return a site that adds servers to the operator's haproxy.cfg."""
        return prepare_site(self.settings(text, **{"backends": ("web",), **flags}), on_disk(own.encode()))

    def from_plain_template(self, text: str = "", own: str = OWN, **flags: object) -> Site:
        """Return a site whose template is the operator's haproxy.cfg."""
        return prepare_site(self.settings(text, template=self.write("own.cfg", own), **flags), NOTHING)

    def https(self, *lines: str) -> str:
        """Return the table for HTTPS, with the certificates in the directory ``certs``."""
        own = f'certificates = "{self.directory}/certs"', f'listen = ["{HOST}:8443"]'
        return "\n".join(("\n[lb.https]", *own, *lines, ""))

    @contextmanager
    def haproxy(
        self, *others: str, prefix: tuple[str, ...] = (), variables: Mapping[str, str] = {}
    ) -> Iterator[None]:
        """Run an HAProxy that loads haproxy.cfg, and then the files `others`."""
        self.config.write_text(OWN.replace(f"{HOST}:8080", f"{self.directory}/w.sock"))
        command = (
            *(*prefix, "env", *(f"{name}={value}" for name, value in variables.items())),
            *haproxy_command("haproxy", self.config, self.master_socket),
            *(word for other in others for word in ("-f", other)),
        )
        with haproxy_program.running(command, stderr=subprocess.DEVNULL):
            eventually(lambda: environment(self.master_socket), interval=0.01)
            yield


def on_disk(content: bytes) -> FileOnDisk:
    return FileOnDisk(content, None)


def plan_of(site: Site, *ports: int) -> Plan:
    """Return a plan whose first backend has a server on each of the `ports` of `HOST`."""
    tags = ({"role": "backend", "port": str(port)} for port in ports)
    facts = [MemberFact(f"app-{each['port']}", MemberStatus.ALIVE, HOST, each) for each in tags]
    return plan_members(facts, PlanConfig(backends=site.plan.backends, allow_loopback=True)).plan


def rendered(site: Site, *ports: int) -> bytes:
    return site.renderer.render(plan_of(site, *ports))
