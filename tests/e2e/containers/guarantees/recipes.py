"""The manual's recipes behind one interface. Each runs the application in shop/ on its own Docker hosts."""

import re
import shutil
from abc import ABC, abstractmethod
from contextlib import nullcontext
from pathlib import Path

from tests.e2e.containers.build import build_agent, build_dockerfile
from tests.e2e.containers.clusters.kubernetes import KubernetesSite
from tests.e2e.containers.clusters.node import Node
from tests.e2e.containers.clusters.nomad import NomadSite
from tests.e2e.containers.clusters.site import Site
from tests.e2e.containers.engine import BASES, ROOT, Images
from tests.e2e.containers.readme_site import DEPLOY, write_plain_shop
from tests.e2e.containers.rig import DockerHost, Rig
from tests.e2e.containers.swarm import APPLICATION, SwarmSite
from tests.e2e.https.manual import blocks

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

    host_numbers: tuple[int, ...] = (1,)
    host_kind = DockerHost
    programs: tuple[str, ...] = ()
    replicas = 3
    rejection = "not ready"
    """What the failed deploy of a broken release prints."""

    def __init__(self, rig: Rig, home: Path, images: Images, docker_config: str) -> None:
        self.rig, self.home, self.images, self.docker_config = rig, home, images, docker_config
        self.folder = home / "shop"
        self.settings = str(self.folder / "lb/lb.toml")

    @abstractmethod
    def start(self) -> None:
        """Follow the manual until the site runs."""

    @abstractmethod
    def deploy(self, release: str) -> None:
        """Deploy a release, whose name may be a fault. Raise `EngineError` if the manual's commands fail."""

    def recover(self) -> None:  # noqa: B027 - most recipes need no step
        """Do what the manual says after a failed deploy."""

    def replace_balancer(self) -> None:
        """Replace the first host's load balancer with one that reads `settings`."""
        self.type("docker compose up -d --force-recreate haproxy")

    def type(self, commands: str) -> str:
        return self.rig.type(self.rig.hosts[0], commands, self.folder, self.docker_config)

    def load_images(self, *more: str) -> None:
        prefix = self.images.prefix
        self.rig.hosts[0].load(BASES[1], build_agent(self.images), f"{prefix}-haproxy", *more, prefix=prefix)

    def write_release(self, release: str) -> None:
        edit(self.folder / "Dockerfile", "ARG FAULT=.*", f"ARG FAULT={release}")


def build_without_agent(release: str) -> str:
    return f"docker build -t shop:{release} --build-arg FAULT={release} {APPLICATION}\n"


class Readme(Recipe):
    def start(self) -> None:
        write_plain_shop(self.folder)
        add_password(Path(self.settings))
        self.load_images()
        self.type("docker compose up -d")

    def deploy(self, release: str) -> None:
        self.write_release(release)
        self.type(DEPLOY)


class Production(Recipe):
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


class Sidecar(Recipe):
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


class Swarm(Recipe):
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


class Cluster(Recipe):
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


class Nomad(Cluster):
    site_kind, host_numbers, programs = NomadSite, NomadSite.node_numbers, NomadSite.programs
    rejection = "Failed due to unhealthy allocations"
    server = "nomad"


class Kubernetes(Cluster):
    site_kind, programs = KubernetesSite, KubernetesSite.programs
    rejection = "exceeded its progress deadline"
    server = "kube-apiserver"


RECIPES = (Readme, Production, Sidecar, Swarm, Nomad, Kubernetes)
