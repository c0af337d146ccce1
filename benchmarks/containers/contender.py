"""The setups under comparison. Each keeps HAProxy in sync with the containers in a different way."""

from msgspec import Struct

from tests.e2e.containers.engine import ComposeSite, Images

DIRECTORY = "benchmarks/containers"


class Contender(Struct, frozen=True):
    """One setup: its name, its web server and load balancer images, and its additional Compose files."""

    name: str
    web: str
    haproxy: str
    files: tuple[str, ...] = ()

    def site(self, project: str, images: Images) -> "ComposeSite":
        """Return the Compose project for this setup, without starting it."""
        files = [f"{DIRECTORY}/{name}" for name in ("compose.yaml", *self.files)]
        site = ComposeSite(project, images, files)
        site.environment |= {"WEB_IMAGE": self.web, "HAPROXY_IMAGE": self.haproxy}
        site.environment["AGENT_IMAGE"] = f"{images.prefix}-agent"
        return site


def build(images: Images) -> list[Contender]:
    """Build all images and return the setups.

    The images of the alternatives are derived from ours, with the agent replaced by Serf or removed.
    """
    images.bootstrap()
    web, haproxy, _ = images.build("web"), images.build("haproxy"), images.build("agent")
    options = ("--build-arg", f"WEB={web}", "--build-arg", f"HAPROXY={haproxy}")
    file = f"{DIRECTORY}/Dockerfile"
    serf_web, serf_haproxy, dns = (
        images.build(target, *options, file=file, context=DIRECTORY)
        for target in ("web-serf", "haproxy-serf", "haproxy-dns")
    )
    return [
        Contender("gossip", web, haproxy),
        Contender("Serf + scripts", serf_web, serf_haproxy),
        Contender("one agent", web, haproxy, ("plain.yaml", "labels.yaml")),
        Contender("DNS alone", web, dns, ("plain.yaml",)),
    ]
