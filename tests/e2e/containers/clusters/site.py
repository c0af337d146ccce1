"""What the sites on Nomad and on Kubernetes share: a reader's files, the page's commands, and the clients."""

import re
import shlex
import shutil
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.clusters.node import PATH
from tests.e2e.containers.engine import BASES, ROOT, Images
from tests.e2e.containers.rig import Rig
from tests.e2e.containers.swarm import APPLICATION, RATE, wait_until
from tests.e2e.https.manual import blocks
from tests.support.certificates import ROOT_CA
from tests.support.load import MAX_STALL, Http, Load, Traffic
from tests.support.readme import README

REPLICAS, BALANCERS = 3, 2
"""As on both pages."""


class Site(ABC):
    """The site of a how-to. Commands are typed in ``~/site`` on the first node."""

    page: str
    settings_file: str
    """The file in ``~/site`` that the page has the reader write."""
    node_numbers: tuple[int, ...]
    programs: tuple[str, ...]

    def __init__(self, rig: Rig, home: Path) -> None:
        self.rig, self.home = rig, home
        self.nodes = rig.hosts
        self.settings = home / "site" / self.settings_file
        self.settings.parent.mkdir()
        self.settings.with_name("lb.toml").write_text(*self.blocks("Write the settings"))
        self.release = "1"

    @property
    @abstractmethod
    def addresses(self) -> list[str]:
        """The addresses of the nodes that have a load balancer."""

    @abstractmethod
    def start_cluster(self) -> None:
        """Start the orchestrator after a boot of the nodes, and wait until it accepts work."""

    @abstractmethod
    def push_command(self) -> str:
        """Return a command that copies the image ``$2`` to all nodes, because there is no registry."""

    @abstractmethod
    def servers(self) -> dict[str, str]:
        """Return the release of each of the application's replicas that has not ended, by its name."""

    @abstractmethod
    def balancers(self) -> set[str]:
        """Return an identifier for each load balancer that has not ended. A replacement has another one."""

    @abstractmethod
    def set_replicas(self, count: int) -> None:
        """Change the number in the reader's file."""

    @abstractmethod
    def stop_server(self, name: str) -> None:
        """Stop one replica, and wait until its replacement is healthy."""

    @abstractmethod
    def short_deadline(self) -> AbstractContextManager[None]:
        """Return a context in which a bad release is given up sooner than on the page."""

    @abstractmethod
    def replicas_of_failed_update(self) -> int:
        """Return how many replicas the update that has just failed has started."""

    @abstractmethod
    def replace_balancers(self) -> None:
        """Follow the page's section on that."""

    @abstractmethod
    def prepare_for_long_requests(self) -> None:
        """Follow the page's advice, so that `replace_balancers` lets requests of 20 s finish."""

    def type(self, commands: str) -> str:
        docker = f'docker() {{ if [ $1 = push ]; then {self.push_command()}; else command docker "$@"; fi; }}'
        variables = f"export PATH={shlex.quote(PATH)} KUBECONFIG={self.nodes[0].folder}/kubeconfig"
        script = f"{docker}\n{variables} NOMAD_ADDR=http://127.0.0.1:4646 CHECKPOINT_DISABLE=1\n{commands}"
        return self.rig.type(self.nodes[0], script, self.home / "site", str(self.home))

    def blocks(self, heading: str) -> list[str]:
        return blocks(self.page, heading)

    def edit(self, pattern: str, replacement: str, file: str = "") -> None:
        path = self.home / file if file else self.settings
        text, count = re.subn(pattern, replacement, path.read_text())
        assert count, f"{path} has no {pattern}"
        path.write_text(text)

    def append(self, text: str) -> None:
        self.settings.write_text(self.settings.read_text() + text)

    def prepare(self, images: Images) -> None:
        """Create a reader's application, and push the images."""
        shutil.copytree(APPLICATION, self.home / "shop")
        (lines,) = re.findall(r"```dockerfile\n(.*?)```", README.read_text(), re.DOTALL)
        # An image that comes from a Compose site may name its service.
        self.edit("(?=CMD)", f"{lines}ENV GOSSIP_SERVICES=web=8000\n", "shop/Dockerfile")
        self.nodes[0].load(BASES[1], build_agent(images), f"{images.prefix}-haproxy", prefix=images.prefix)
        self._trust_only_test_authority()
        (push,) = self.blocks("Push the images")
        self.type(push.replace("images/build", f"cd {ROOT}"))

    def _trust_only_test_authority(self) -> None:
        context = self.home / "haproxy"
        context.mkdir()
        (context / "ca.pem").write_bytes(ROOT_CA.pem)
        variables = f"GOSSIP_LB_ACME_DIRECTORY=https://{self.rig.gateway}/dir GOSSIP_LB_ACME_CA_FILE=/ca.pem"
        (context / "Dockerfile").write_text(f"FROM gossip-haproxy\nCOPY ca.pem /\nENV {variables}\n")
        self.type(f"docker build -t gossip-haproxy {context}")

    def start(self) -> None:
        settings, start, _ = self.blocks("Start the site")
        self.settings.write_text(settings)
        self.type(start)

    def wait_for_rotation(self, count: int = REPLICAS) -> None:
        """Wait until exactly `count` replicas of the current release exist, and all get requests."""
        wait_until(
            lambda: list(self.servers().values()) == [self.release] * count, lambda: str(self.servers())
        )
        for address in self.addresses:
            requests = f"curl -fs -m 5 -H 'Connection: close' 'http://{address}/?[1-{8 * count}]'"
            wait_until(lambda each=requests: len(set(self.type(each).split("}{")[1:-1])) == count, requests)

    def scale(self, count: int) -> None:
        self.set_replicas(count)
        self.type(*self.blocks("Scale"))
        self.wait_for_rotation(count)

    def update(self, release: str, fault: str = "") -> None:
        """Build and roll out a release. Raise `EngineError` if the page's commands fail."""
        self.edit("ARG FAULT=.*", f"ARG FAULT={fault}", "shop/Dockerfile")
        (commands,) = self.blocks("Update")
        self.type(commands.replace("RELEASE=2", f"RELEASE={release}"))
        self.release = release
        self.wait_for_rotation()

    def roll_back(self, release: str) -> None:
        (commands,) = self.blocks("Roll back")
        self.type(commands.replace("RELEASE=1", f"RELEASE={release}"))
        self.release = release
        self.wait_for_rotation()

    def turn_on_https(self) -> None:
        settings, commands = self.blocks("Serve HTTPS")
        self.append(settings)
        self.type(commands)

    @contextmanager
    def load(
        self, what: str, *more: Traffic, max_stall: float = MAX_STALL, **options: object
    ) -> Iterator[Load]:
        """Send GETs and POSTs from before the block until after it, and print the result."""
        options.setdefault("port", 80)
        traffic = [Traffic(method, RATE, Http(method, **options)) for method in ("GET", "POST")]
        load = Load(self.addresses, [*traffic, *more], timeout=40, max_stall=max_stall)
        with self.rig.on_switch(), load:
            load.wait_for(2 * RATE)
            yield load
            load.wait_for(2 * RATE)
        sys.stdout.write(f"\n{self.page}, {what}: {load}\n")
