"""The manual's recipes behind one interface. Each runs the application in shop/ on its own hosts."""

import os
import re
import shutil
import socket
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

import pytest

from tests.e2e.containers.build import PREFIX, build_agent, build_dockerfile, build_reference_host
from tests.e2e.containers.clusters.kubernetes import KubernetesSite
from tests.e2e.containers.clusters.node import Node, missing
from tests.e2e.containers.clusters.nomad import NomadSite
from tests.e2e.containers.clusters.site import Site
from tests.e2e.containers.engine import BASES, ROOT, SHOWN_LOG_LINES, docker
from tests.e2e.containers.hosts import Host, hosts
from tests.e2e.containers.labelled_site import LabelledSite
from tests.e2e.containers.package_harness import FOLDER
from tests.e2e.containers.readme_site import DEPLOY, write_plain_shop
from tests.e2e.containers.reference_site import append, follow_tutorial, type_on
from tests.e2e.containers.rig import DockerHost, docker_hosts
from tests.e2e.containers.swarm import APPLICATION, SwarmSite, wait_until
from tests.e2e.containers.visitors import Visitor
from tests.e2e.https.manual import SHOP, TUTORIAL, blocks
from tests.support.abilities import skip_or_fail

CONTAINERS, SWARM, PRODUCTION = "howto/containers.md", "howto/swarm.md", "../examples/production/README.md"
PASSWORD = 'basic_auth = "ann:{{ sesame"\nbasic_auth_paths = ["/admin"]\n'


def edit(file: Path, pattern: str, replacement: str) -> None:
    text, count = re.subn(pattern, replacement, file.read_text())
    assert count, f"{file} has no {pattern}"
    file.write_text(text)


def add_password(settings: Path) -> None:
    edit(settings, r"\[lb.backend.web]\n", rf"\g<0>{PASSWORD}")


class Recipe(ABC):
    """A site with a password on /admin, and a load balancer on the first host."""

    hosts: Sequence[DockerHost | Host]
    client_address: str
    settings: str
    """The path of lb.toml on the first host."""
    replicas = 3
    rejection = "not ready"
    """What the failed deploy of a broken release prints."""

    @abstractmethod
    def boot(self, request: pytest.FixtureRequest) -> AbstractContextManager[None]:
        """Return a context in which the hosts exist."""

    @abstractmethod
    def start(self) -> None:
        """Follow the manual until the site runs."""

    @abstractmethod
    def deploy(self, release: str) -> None:
        """Deploy a release, whose name may be a fault. Raise `EngineError` if the manual's commands fail."""

    def recover(self) -> None:  # noqa: B027 - most recipes need no step
        """Do what the manual says after a failed deploy."""

    @abstractmethod
    def replace_balancer(self) -> None:
        """Replace the first host's load balancer with one that reads `settings`."""

    @abstractmethod
    def cut_power(self) -> None:
        """Cut the power of all hosts, and boot them again."""

    @abstractmethod
    def on_balancer(self, command: str) -> str:
        """Run a command next to a load balancer's agent, and return the output."""

    @abstractmethod
    def visitor(self, host: int = 0) -> AbstractContextManager[Visitor]:
        """Return a context with a new visitor of the load balancer on ``hosts[host]``."""


class Orchestrated(Recipe):
    @abstractmethod
    def lose_server(self) -> None:
        """Leave the orchestrator without a working server, for good."""


class Hosts(Recipe):
    """The tutorial. The application in shop/ replaces Django, and adds its release to the host's name."""

    replicas = 2
    names: tuple[str, ...] = ("lb-1", "web-1", "web-2")
    settings = "/etc/gossip/lb.toml"
    rejection = "exit code 124"

    @contextmanager
    def boot(self, request: pytest.FixtureRequest) -> Iterator[None]:
        mount = ("-v", f"{request.getfixturevalue('packages')}:{FOLDER}:ro")
        with hosts(f"{PREFIX}-{os.getpid()}-tutorial", build_reference_host()) as made:
            self.hosts = [made.boot(name, *mount) for name in self.names]
            self.balancer = self.hosts[0]
            self.webs = [host for host in self.hosts if host.name.startswith("web")]
            self._addresses = [host.address for host in self.hosts]
            with socket.create_connection((self.balancer.address, 22)) as connection:
                self.client_address = connection.getsockname()[0]
            yield
            for host in self.hosts:
                sys.stdout.write(host.sh(f"journalctl -n {SHOWN_LOG_LINES} -u 'gossip-*' -u shop"))

    def start(self) -> None:
        follow_tutorial(self.balancer, self.webs)
        source = (APPLICATION / "app.py").read_text()
        source = source.replace("8000", "8001").replace("gethostname()", "gethostname() + FAULT")
        unit = r"s|^ExecStart=.*|ExecStart=python3 app.py\nWorkingDirectory=/srv|"
        type_on(
            self.webs,
            append("/srv/app.py", source),
            f"sed -i '{unit}' /etc/systemd/system/shop.service",
            "systemctl daemon-reload; systemctl restart shop",
        )
        self.balancer.sh(f"printf %s '{PASSWORD}' | sed -i '/lb.backend.shop/r /dev/stdin' {self.settings}")
        self.replace_balancer()

    def deploy(self, release: str) -> None:
        (commands,) = blocks(TUTORIAL, "Deploy a new version")
        change = rf"""'s/^FAULT = .*/FAULT = \"{release}\"/' /srv/app.py"""
        commands = commands.replace("'s/version 1/version 2/' /srv/shop/shop/urls.py", change)
        type_on([self.balancer], commands.replace("v2", f"v{release}").replace("|| break", "|| exit"))

    def recover(self) -> None:
        self.deploy("2")

    def replace_balancer(self) -> None:
        self.balancer.sh("systemctl restart haproxy gossip-lb")

    def cut_power(self) -> None:
        docker("kill", *(host.id for host in self.hosts))
        for host in self.hosts:  # in this order, Docker gives each host its old address
            docker("start", host.id)

    def on_balancer(self, command: str) -> str:
        return self.balancer.sh(command)

    @contextmanager
    def visitor(self, host: int = 0) -> Iterator[Visitor]:
        yield Visitor((self._addresses[host], 80), SHOP)


class DockerRecipe(Recipe):
    """A recipe for Docker hosts. The commands are typed in `folder` on the first host."""

    host_numbers: tuple[int, ...] = (1,)
    host_kind = DockerHost
    programs: tuple[str, ...] = ()
    folder_name = "shop"

    @contextmanager
    def boot(self, request: pytest.FixtureRequest) -> Iterator[None]:
        if self.programs and (reason := missing(*self.programs)):
            skip_or_fail(reason, request.config)
        self.images = request.getfixturevalue("images")
        self.docker_config = request.getfixturevalue("compose_v2")
        self.home = request.getfixturevalue("tmp_path_factory").mktemp("home")
        self.folder = self.home / self.folder_name
        self.settings = str(self.folder / "lb/lb.toml")
        with docker_hosts(*self.host_numbers, kind=self.host_kind) as self.rig:
            self.hosts, self.client_address = self.rig.hosts, self.rig.gateway
            yield

    def replace_balancer(self) -> None:
        self.type("docker compose up -d --force-recreate haproxy")

    def cut_power(self) -> None:
        self.rig.on_all_hosts(DockerHost.power_off)
        self.rig.on_all_hosts(DockerHost.power_on)

    def on_balancer(self, command: str) -> str:
        return self.type(f"docker exec $(docker ps -qf name=haproxy) {command}")

    @contextmanager
    def visitor(self, host: int = 0) -> Iterator[Visitor]:
        with self.rig.on_switch():
            yield Visitor((self.hosts[host].address, 80), SHOP)

    def type(self, commands: str) -> str:
        return self.rig.type(self.rig.hosts[0], commands, self.folder, self.docker_config)

    def load_images(self, *more: str) -> None:
        prefix = self.images.prefix
        self.rig.hosts[0].load(BASES[1], build_agent(self.images), f"{prefix}-haproxy", *more, prefix=prefix)

    def write_release(self, release: str) -> None:
        edit(self.folder / "Dockerfile", "ARG FAULT=.*", f"ARG FAULT={release}")


def build_without_agent(release: str) -> str:
    return f"docker build -t shop:{release} --build-arg FAULT={release} {APPLICATION}\n"


class Readme(DockerRecipe):
    def start(self) -> None:
        write_plain_shop(self.folder)
        add_password(Path(self.settings))
        self.load_images()
        self.type("docker compose up -d")

    def deploy(self, release: str) -> None:
        self.write_release(release)
        self.type(DEPLOY)


class Production(DockerRecipe):
    """Without HTTPS, which test_production_example.py covers."""

    def start(self) -> None:
        write_plain_shop(self.folder)
        shutil.copytree(ROOT / "examples/production", self.folder, dirs_exist_ok=True)
        edit(Path(self.settings), "acme_email.*", "")
        edit(self.folder / "Dockerfile", "(?=ARG)", "COPY app.py /app/staticfiles/\n")
        # The host cannot reach a package mirror.
        self.load_images(
            build_dockerfile(self.images, "static", (self.folder / "static.Dockerfile").read_text())
        )
        self.type("docker tag gossip-static shop-static")
        self.type(*blocks(PRODUCTION, "Start the site"))

    def deploy(self, release: str) -> None:
        self.write_release(release)
        self.type(re.sub("(?<=[=:])2", release, *blocks(PRODUCTION, "Deploy a release")))


class Sidecar(DockerRecipe):
    replicas = 2
    _START, _DEPLOY = blocks(CONTAINERS, "Run the agent as a sidecar")

    def start(self) -> None:
        self.folder.mkdir()
        (self.home / "gossip").symlink_to(ROOT)
        self.load_images()
        self.type(build_without_agent("1") + self._START)
        add_password(Path(self.settings))
        self.replace_balancer()

    def deploy(self, release: str) -> None:
        self.type(build_without_agent(release) + self._DEPLOY.replace("shop:2", f"shop:{release}"))

    def recover(self) -> None:
        function, _, _ = self._DEPLOY.partition("replace web-1")
        self.type(f"{function}. ./.env; replace web-1 $WEB_IMAGE")


class Labels(DockerRecipe):
    host_numbers = (1, 2, 3)
    folder_name = "host-1"
    replicas = 2

    def start(self) -> None:
        self.site = LabelledSite(self.rig, self.home, self.docker_config)
        self.site.start(self.images)
        add_password(Path(self.settings))
        self.replace_balancer()

    def deploy(self, release: str) -> None:
        for host in self.site.servers:
            self.site.update(host, release)


class Swarm(DockerRecipe, Orchestrated):
    host_numbers = (1, 2, 3)
    rejection = "Loaded image"  # the last output of the page's commands

    def start(self) -> None:
        self.load_images()
        self.site = SwarmSite(self.rig, self.home, self.docker_config)
        self.site.prepare()
        advice = re.search('health_check = ".*?"', (ROOT / "docs" / SWARM).read_text())
        edit(Path(self.settings), advice.re.pattern, advice[0])
        add_password(Path(self.settings))
        self.site.start()
        self.settings = "/srv/lb/lb.toml"

    def deploy(self, release: str) -> None:
        self.write_release(release)
        self.type(re.sub("shop:2", f"shop:{release}", *blocks(SWARM, "Update")))

    def recover(self) -> None:
        assert self.site.wait_for_update("shop_web") == "rollback_completed"

    def replace_balancer(self) -> None:
        self.type("docker ps -q -f name=shop_haproxy | xargs -r docker stop")

    def lose_server(self) -> None:
        """Block the managers' port, so that they lose their quorum. Each Docker daemon is a manager."""
        for host in self.hosts:
            host.sh("iptables -I INPUT -p tcp --dport 2377 -j REJECT --reject-with tcp-reset")
        wait_until(lambda: "not have a leader" in self.type("docker node ls 2>&1 || true"), "no leader")


class Cluster(DockerRecipe, Orchestrated):
    host_kind = Node
    site_kind: type[Site]
    server: str
    """The program without which the orchestrator has no API."""

    def start(self) -> None:
        self.site = self.site_kind(self.rig, self.home)
        self.settings = str(self.home / "site/lb.toml")
        add_password(Path(self.settings))
        self.site.start_cluster()
        self.site.prepare(self.images)
        self.site.start()

    def deploy(self, release: str) -> None:
        with nullcontext() if release.isdigit() else self.site.short_deadline():
            self.site.update(release, release)

    def recover(self) -> None:
        self.site.roll_back(self.site.release)

    def replace_balancer(self) -> None:
        self.site.type(*self.site.blocks("Scale"))  # which applies any change of the settings

    def cut_power(self) -> None:
        super().cut_power()
        self.site.start_cluster()

    def lose_server(self) -> None:
        self.hosts[0].kill(self.server)


class Nomad(Cluster):
    site_kind, host_numbers, programs = NomadSite, NomadSite.node_numbers, NomadSite.programs
    rejection = "Failed due to unhealthy allocations"
    server = "nomad"


class Kubernetes(Cluster):
    site_kind, programs = KubernetesSite, KubernetesSite.programs
    rejection = "exceeded its progress deadline"
    server = "kube-apiserver"

    def on_balancer(self, command: str) -> str:
        return self.site.type(f"kubectl exec service/site -- {command}")


RECIPES = (Readme, Production, Sidecar, Labels, Hosts, Swarm, Nomad, Kubernetes)
