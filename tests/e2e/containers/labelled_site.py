"""The site of "Run on several hosts" in docs/howto/containers.md, set up with that page's commands."""

import shutil
from pathlib import Path

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import BASES, ROOT, Images
from tests.e2e.containers.readme_site import SETTINGS
from tests.e2e.containers.rig import DockerHost, Rig
from tests.e2e.containers.swarm import APPLICATION
from tests.e2e.https.manual import blocks
from tests.support.load import Http, Load, Traffic
from tests.support.waiting import eventually

PAGE = "howto/containers.md"
RATE = 15


class LabelledSite:
    """Three hosts, each with its own directory in `home`."""

    def __init__(self, rig: Rig, home: Path, docker_config: str) -> None:
        self.rig, self.home, self._docker_config = rig, home, docker_config
        self.balancer, *self.servers = rig.hosts

    def type(self, host: DockerHost, commands: str) -> str:
        return self.rig.type(host, commands, self.home / host.name, self._docker_config)

    def start(self, images: Images) -> None:
        start_balancer, start_server = blocks(PAGE, "Run on several hosts")
        for host in self.rig.hosts:
            shutil.copytree(ROOT / "deploy/compose", self.home / host.name)
            self.type(host, f"install -m 640 {images.key} gossip.key")
        self.balancer.load(f"{images.prefix}-haproxy", prefix=images.prefix)
        (self.home / self.balancer.name / "lb").mkdir()
        (self.home / self.balancer.name / "lb/lb.toml").write_text(SETTINGS)
        self.type(self.balancer, start_balancer)
        for host in self.servers:
            host.load(BASES[1], build_agent(images), prefix=images.prefix)
            self.type(host, f"docker build -t shop:1 {APPLICATION}\n{start_server}")
        eventually(self.all_serve, 120, "both hosts serve")

    def update(self, host: DockerHost, fault: str) -> None:
        self.type(host, f"docker build -t shop:{fault} --build-arg FAULT={fault} {APPLICATION}")
        (deploy,) = blocks(PAGE, "Deploy a new version")
        self.type(host, deploy.replace("shop:2", f"shop:{fault}"))

    def containers(self) -> set[str]:
        return {name for host in self.servers for name in host.docker("ps", "-qf", "name=-web-").split()}

    def all_serve(self) -> bool:
        responses = self.type(self.balancer, "curl -fs 'http://10.0.0.1/?[1-8]'")
        return all(name in responses for name in self.containers())

    def load(self) -> Load:
        return Load(
            [self.balancer.address], [Traffic(each, RATE, Http(each, port=80)) for each in ("GET", "POST")]
        )
