"""The two contenders, each with its tuning: gossip-lb with HAProxy and a Docker agent, and Traefik."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from benchmarks.balancer.report import OURS
from benchmarks.balancer.site import APPLICATION_PORT, OWNER_LABEL, Site, images, repeated
from tests.e2e.containers.engine import Address, Container, Images
from tests.support.certificates import issue
from tests.support.paths import ROOT

PORT = 8080
TRAEFIK_PROGRAM = ROOT / ".peers/traefik/bin/traefik"
"""``make bench-lb`` installs this static executable."""
SETTINGS = Path(__file__).with_name("lb.toml")
DOCKER_SOCKET = "/var/run/docker.sock"
TRAEFIK_TLS = """\
[tls.stores.default.defaultCertificate]
certFile = "/tls/default.pem"
keyFile = "/tls/default.pem"
"""


@dataclass(frozen=True)
class RunningStack:
    """The containers of one contender. `agent` is None if the proxy itself watches Docker."""

    proxy: Container
    agent: Container | None = None

    @property
    def address(self) -> Address:
        """The address to which clients send requests."""
        return self.proxy.address, PORT


@dataclass(frozen=True)
class Stack:
    """A contender: the labels that it needs on application containers, and the function that starts it."""

    name: str
    labels: tuple[str, ...]
    start: Callable[[Site], RunningStack]


def _start_gossip(site: Site) -> RunningStack:
    """Start the containers of deploy/compose/labels.yaml, with encryption and the images' health checks."""
    member = ("--network-alias=gossip", "-v", f"{Images.key}:/key:ro", "-e", "GOSSIP_ENCRYPT_FILE=/key")
    volumes = repeated("-v", ["/run/haproxy", f"{SETTINGS}:/etc/gossip/lb.toml:ro"])
    proxy = site.run(images().haproxy, [*member, *volumes])
    flags = ["--docker", f"--docker-network={site.name}", "--node=engine", "--no-leave-on-terminate"]
    flags += ["--retry-join=gossip", "--retry-interval=1s"]
    options = [*member, "--user=root", "-v", f"{site.docker_socket}:{DOCKER_SOCKET}"]
    return RunningStack(proxy, site.run(images().agent, options, flags))


def _start_traefik(site: Site, mounts: Sequence[str] = (), more_flags: Sequence[str] = ()) -> RunningStack:
    """Start Traefik. Like its official image, the container has no health check."""
    flags = [
        "--global.checkNewVersion=false",
        "--global.sendAnonymousUsage=false",
        f"--entrypoints.web.address=:{PORT}",
        "--providers.docker.exposedByDefault=false",
        f"--providers.docker.constraints=Label(`{OWNER_LABEL}`,`{site.name}`)",
        "--providers.providersThrottleDuration=100ms",  # the default is 2 s
        "--serversTransport.forwardingTimeouts.dialTimeout=500ms",  # the default is 30 s
    ]
    volumes = [f"{TRAEFIK_PROGRAM}:/traefik:ro", f"{site.docker_socket}:{DOCKER_SOCKET}", *mounts]
    command = ["/traefik", *flags, *more_flags]
    return RunningStack(site.run(images().application, repeated("-v", volumes), command))


def _start_traefik_with_certificate(site: Site) -> RunningStack:
    """Start Traefik with a default certificate, which makes it apply changes much faster.

    Without one, Traefik generates a key for every change of its configuration, even if it serves no HTTPS.
    """
    (tls := site.directory / "tls").mkdir()
    (tls / "default.pem").write_bytes(issue("app.test").combined)
    (tls / "tls.toml").write_text(TRAEFIK_TLS)
    flags = ["--providers.file.filename=/tls/tls.toml", "--providers.file.watch=false"]
    return _start_traefik(site, [f"{tls}:/tls:ro"], flags)


GOSSIP = Stack(OURS, (f"gossip.service=web:{APPLICATION_PORT}",), _start_gossip)
TRAEFIK = Stack(
    "Traefik",
    (
        "traefik.enable=true",
        "traefik.http.routers.web.rule=PathPrefix(`/`)",
        "traefik.http.routers.web.middlewares=retry",
        "traefik.http.middlewares.retry.retry.attempts=4",  # as many as HAProxy's `retries 3`
        "traefik.http.middlewares.retry.retry.status=502-503",
        f"traefik.http.services.web.loadbalancer.server.port={APPLICATION_PORT}",
        "traefik.http.services.web.loadbalancer.healthcheck.path=/health",
        "traefik.http.services.web.loadbalancer.healthcheck.interval=500ms",
        "traefik.http.services.web.loadbalancer.healthcheck.timeout=1s",
    ),
    _start_traefik_with_certificate,
)
TRAEFIK_WITHOUT_CERTIFICATE = replace(
    TRAEFIK, name="Traefik without a default certificate", start=_start_traefik
)
