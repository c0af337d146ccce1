"""The images and every Compose example build and serve on a current Docker Engine, with BuildKit."""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.containers.authority import authority_on
from tests.e2e.containers.build import PREFIX
from tests.e2e.containers.current_docker import ENGINE, CurrentDockerHost, install_plugins, package_mirrors
from tests.e2e.containers.engine import BASES, BUILD_TIMEOUT, EngineError, Images
from tests.e2e.containers.readme_site import DEPLOY, README, advised_command, apply_diff, write_plain_shop
from tests.e2e.containers.rig import NEEDS_RIG, Rig, docker_hosts
from tests.e2e.https.manual import SHOP, blocks
from tests.support.certificates import ROOT_CA
from tests.support.paths import ROOT
from tests.support.waiting import Retry, eventually

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    NEEDS_RIG,
    pytest.mark.needs("curl", f"{ENGINE}/sbin/dockerd"),
    pytest.mark.timeout(3600),
]


class User:
    """Types commands on the rig's only host. This checkout is ``~/gossip``."""

    def __init__(self, rig: Rig, home: Path, docker_config: str) -> None:
        self.rig, self.home, self._docker_config = rig, home, docker_config
        self.clone = home / "gossip"
        self.clone.symlink_to(ROOT)

    def type(self, commands: str, folder: Path | None = None) -> str:
        """Run commands in `folder`, or else in the clone. The timeout allows for a build without a cache."""
        (host,) = self.rig.hosts
        return self.rig.type(host, commands, folder or self.clone, self._docker_config, 3 * BUILD_TIMEOUT)

    @contextmanager
    def site(self, start: str, folder: Path | None = None) -> Iterator[None]:
        """Run the commands `start`. Afterwards, remove all of the host's containers, networks and volumes."""
        try:
            self.type(start, folder)
            yield
        finally:
            self.rig.hosts[0].show_logs()
            self.type("docker ps -aq | xargs -r docker rm -f")
            self.type("docker network prune -f; docker volume prune -af")

    def wait_for_servers(self, count: int, url: str, options: str = "") -> set[str]:
        """Wait until exactly `count` containers respond at `url`, and return their names."""
        for attempt in Retry(180):
            with attempt:
                pages = self.type(f"curl -fsS -m 60 {options} '{url}/?[1-{3 * count}]' 2>&1 || true")
                names = set(re.findall(r'"host": "(\w+)"', pages))
                assert "curl:" not in pages
                assert len(names) == count
        return names


@pytest.fixture(scope="module")
def user(tmp_path_factory) -> Iterator[User]:
    """A user who has run images/build on a host that had only the base images."""
    for suite in ("bookworm", "trixie"):
        Images(PREFIX).bootstrap(suite)
    with docker_hosts(1, kind=CurrentDockerHost) as rig:
        rig.hosts[0].load(*BASES, "debian:trixie-slim")
        made = User(rig, tmp_path_factory.mktemp("home"), install_plugins(tmp_path_factory.mktemp("docker")))
        with package_mirrors(rig):
            made.type("images/build")
        yield made


def start_command(file: str) -> str:
    """Return the command from the comment at the top of a Compose file, changed to run in the background."""
    return re.search(r"docker compose( \S+)+", (ROOT / file).read_text())[0] + " -d"


def test_buildkit_has_built_both_images_into_the_containerd_store(user, show):
    version = user.type("docker version -f '{{.Server.Version}}'")
    show(f"Docker {version}, Compose {user.type('docker compose version --short')}")
    assert int(version.partition(".")[0]) >= 28
    assert "io.containerd.snapshotter" in user.type("docker info")
    for image in ("gossip-agent", "gossip-haproxy"):
        assert "buildkit.dockerfile" in user.type(f"docker history {image}")


@pytest.mark.parametrize(
    ("file", "servers", "ports"),
    [
        ("compose.yaml", 5, [8080]),
        ("compose.two-haproxy.yaml", 5, [8080, 8081]),
        ("compose.sidecar.yaml", 2, [8080]),
    ],
)
def test_demo_builds_and_serves(user, file, servers, ports):
    with user.site(start_command(file)):
        for port in ports:
            user.wait_for_servers(servers, f"http://127.0.0.1:{port}")


def test_labels_demo_builds_and_serves(user):
    def status() -> str:
        return user.type("docker compose -f compose.labels.yaml exec -T haproxy gossip-lb status || true")

    with user.site(start_command("compose.labels.yaml")):
        eventually(lambda: "web: 3 of 3 servers" in status(), 180, status, interval=2)
        assert "Directory listing" in user.type("curl -fsS http://127.0.0.1:8080")


def test_sidecar_demo_builds_ten_times_without_its_tags(user):
    """Bake builds all services at once, and often fails if two of them write the same new tag."""
    compose = "IMAGE_PREFIX=repeated docker compose -f compose.sidecar.yaml"
    for _ in range(10):
        assert "load local bake definitions" in user.type(f"{compose} --progress plain build 2>&1")
        user.type(f"docker rmi $({compose} config --images | sort -u)")


def test_readme_site_is_built_served_deployed_and_rolled_back(user, show):
    """A build deletes the image that it replaces, even a running one, unless that image has another tag."""
    folder = user.home / "shop"
    write_plain_shop(folder)
    application = (folder / "app.py").read_text()

    def deploy(source: str) -> str:
        (folder / "app.py").write_text(source)
        return user.type(f"exec 2>&1\n{DEPLOY}", folder)

    def count_new_responses() -> int:
        return user.type("curl -fsS 'http://localhost/?[1-9]'").count('"release": 2')

    *_, start = blocks(README, "Start the site")
    with user.site(start, folder):
        old = user.wait_for_servers(3, "http://localhost")
        for _ in range(2):  # the second build replaces the rejected image, not the running one
            with pytest.raises(EngineError, match="stopped after replacing 0 of 3") as failure:
                deploy("raise SystemExit(1)")
        user.type(f"{advised_command(str(failure.value))}\ndocker compose up -d", folder)
        assert user.wait_for_servers(3, "http://localhost") == old

        output = deploy(application.replace('{"host":', '{"release": 2, "host":'))
        assert user.wait_for_servers(3, "http://localhost").isdisjoint(old)
        assert count_new_responses() == 9
        show(advised_command(output))
        user.type(f"docker image prune -f\n{advised_command(output)}", folder)
        user.wait_for_servers(3, "http://localhost")
        assert count_new_responses() == 0


def test_sidecar_example_serves(user):
    folder = user.home / "sidecar"
    folder.mkdir()
    user.type("docker build -t shop:1 tests/applications/shop")
    start, *_ = blocks("howto/containers.md", "Run the agent as a sidecar")
    with user.site(start, folder):
        user.wait_for_servers(2, "http://localhost")


@pytest.mark.needs("pebble", "pebble-challtestsrv")
def test_production_example_builds_and_serves_pages_and_files_over_https(user, tmp_path):
    folder = user.home / "production"
    write_plain_shop(folder)
    shutil.copytree(ROOT / "examples/production", folder, dirs_exist_ok=True)
    (folder / "shop.css").write_text("/* 1 */")
    apply_diff(folder / "Dockerfile", " COPY app.py /\n+COPY shop.css /app/staticfiles/")
    with package_mirrors(user.rig):
        user.type("RELEASE=1 docker compose build static", folder)
    (start,) = blocks("../examples/production/README.md", "Start the site")
    with authority_on(user.rig, tmp_path / "pebble") as authority:
        (folder / "lb/ca.pem").write_bytes(ROOT_CA.pem)
        diff = f' [lb]\n+acme_directory = "{authority.url}"\n+acme_ca_file = "/etc/gossip/ca.pem"'
        apply_diff(folder / "lb/lb.toml", diff)
        options = f"--cacert {authority.root} --connect-to ::127.0.0.1:"
        get_file = f"curl -fsS -m 60 {options} https://{SHOP}/static/shop.css"
        with user.site(start, folder):
            user.wait_for_servers(3, f"https://{SHOP}", options)
            eventually(lambda: user.type(get_file) == "/* 1 */", 120, "nginx serves", interval=2)
