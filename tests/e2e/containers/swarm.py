"""The site of docs/howto/swarm.md on three Docker hosts, set up with that page's commands."""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import BASES, ROOT, EngineError, Images
from tests.e2e.containers.readme_site import COMPOSE_PAGE, apply_diff, write_plain_shop
from tests.e2e.containers.rig import DockerHost, Rig, docker_hosts
from tests.e2e.https.manual import blocks
from tests.support.load import MAX_STALL, Http, Load, Traffic
from tests.support.paths import APPLICATIONS
from tests.support.waiting import eventually

PAGE = "howto/swarm.md"
APPLICATION = APPLICATIONS / "shop"
RATE = 10
"""GETs per second, and also POSTs per second. A POST takes 0.3 s."""
TIMEOUT = 400
"""Seconds for one change of the swarm."""


def wait_until(condition, what) -> float:
    """Poll slowly, because each Docker command takes CPU time from the hosts."""
    return eventually(condition, TIMEOUT, what, interval=2)


class SwarmSite:
    """The stack `shop`. Commands are typed in ``~/shop`` on the first host."""

    def __init__(self, rig: Rig, home: Path, docker_config: str) -> None:
        self.rig, self.home, self._docker_config = rig, home, docker_config
        self.balancers = rig.hosts[:2]
        self.docker = rig.hosts[0].docker

    def type(self, commands: str) -> str:
        return self.rig.type(self.rig.hosts[0], commands, self.home / "shop", self._docker_config)

    def update_node(self, command: str) -> None:
        """Type a ``docker node update``, and repeat it if Swarm has changed the node meanwhile."""

        def is_accepted() -> bool:
            try:
                self.type(command)
            except EngineError as error:
                if "update out of sequence" in str(error):
                    return False
                raise
            return True

        wait_until(is_accepted, command)

    def append(self, path: str, text: str) -> None:
        with (self.home / path).open("a") as file:
            file.write(text)

    def prepare(self) -> None:
        """Create the image and the files that a reader of the Compose page has."""
        write_plain_shop(self.home / "shop")
        shutil.copy(ROOT / "deploy/swarm/stack.yaml", self.home / "shop")
        self.append("shop/lb/lb.toml", *blocks(COMPOSE_PAGE, "Add a health check"))
        tags, build = blocks(COMPOSE_PAGE, "Name your releases")
        make_key, *secrets = blocks(COMPOSE_PAGE, "Make a key")
        for diff in (tags, *secrets):
            apply_diff(self.home / "shop/compose.yaml", diff)
        self.type(make_key + build)

    def start(self) -> None:
        """Create the swarm, and start the stack."""
        self.type("sed -i /encrypted/d stack.yaml")  # not every kernel has ESP
        self.type(*blocks(PAGE, "Create the swarm"))
        variables, deploy, check = blocks(PAGE, "Start the stack")
        self.append("shop/stack.env", variables)
        self.type(deploy)
        self.wait_for_rotation()
        # The status warns until the load balancer has given up on the servers of the Compose site.
        wait_until(lambda: self.type(check).count('{"host"') == len(self.balancers), "the status is OK")

    def move_from_compose(self) -> None:
        """Run the site under Compose, and replace it with the stack, which must keep the volume."""
        self.type("docker compose up -d --wait\ndocker compose exec -T haproxy touch /run/haproxy/kept")
        self.start()
        files = self.type("docker exec $(docker ps -q -f name=shop_haproxy) ls /run/haproxy")
        assert "kept" in files.split()

    def scale(self, replicas: int) -> None:
        _, deploy, _ = blocks(PAGE, "Start the stack")
        self.type(f"sed -i s/^REPLICAS=.*/REPLICAS={replicas}/ stack.env\n{deploy.splitlines()[-1]}")
        self.wait_for_rotation(replicas)

    def containers(self, service: str, *filters: str) -> dict[str, DockerHost]:
        """Return the hosts of a service's running containers, by ID."""
        options = [f"--filter={each}" for each in (f"name={service}", *filters)]
        hosts = [host for host in self.rig.hosts if host.is_on]
        return {name: host for host in hosts for name in host.docker("ps", "-q", *options).split()}

    def wait_for_tasks(self, service: str, count: int) -> None:
        """Wait until the service has exactly `count` containers, and all are healthy."""
        wait_until(
            lambda: len(self.containers(service, "health=healthy")) == count == len(self.containers(service)),
            lambda: self.docker("service", "ps", "--no-trunc", service),
        )

    def wait_for_rotation(self, replicas: int = 3) -> None:
        """Wait until all tasks are healthy, and each load balancer sends requests to every web task."""
        self.wait_for_tasks("shop_haproxy", len(self.balancers))
        self.wait_for_tasks("shop_web", replicas)
        wait_until(lambda: self.is_served_by(set(self.containers("shop_web"))), "all web tasks serve")

    def is_served_by(self, names: set[str], port: int = 80) -> bool:
        for host in self.balancers:
            responses = self.type(f"curl -fs -m 5 'http://{host.address}:{port}/?[1-{4 * len(names)}]'")
            if set(re.findall(r'"host": "(\w+)"', responses)) != names:
                return False
        return True

    def wait_for_update(self, service: str) -> str:
        """Wait until an update or its rollback has ended, and return its state."""

        def state() -> str:
            (facts,) = json.loads(self.docker("service", "inspect", service))
            return facts.get("UpdateStatus", {}).get("State", "")

        wait_until(lambda: state().endswith(("completed", "paused")), state)
        return state()

    @contextmanager
    def load(
        self, port: int = 80, only: DockerHost | None = None, max_stall: float = MAX_STALL
    ) -> Iterator[Load]:
        """Send GETs and POSTs to both load balancers, from before the block until after it."""
        addresses = [host.address for host in ([only] if only else self.balancers)]
        traffic = [Traffic(method, RATE, Http(method, port=port)) for method in ("GET", "POST")]
        with self.rig.on_switch(), Load(addresses, traffic, max_stall=max_stall) as load:
            load.wait_for(2 * RATE)
            yield load
            load.wait_for(2 * RATE)


@contextmanager
def prepared_site(images: Images, home: Path, docker_config: str) -> Iterator[SwarmSite]:
    """Boot three hosts. The first has the images and the files of the Compose page."""
    wanted = (BASES[1], build_agent(images), f"{images.prefix}-haproxy")
    with docker_hosts(1, 2, 3) as rig:
        rig.hosts[0].load(*wanted, prefix=images.prefix)
        site = SwarmSite(rig, home, docker_config)
        site.prepare()
        yield site
