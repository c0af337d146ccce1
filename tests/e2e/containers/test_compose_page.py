"""Follows docs/howto/compose.md with Compose v2, in a home directory of its own.

Only the images' names and the waiting times differ from the page. The network is internal, so requests go to
the load balancer's container instead of a published port.
"""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ROOT, ComposeSite, EngineError, Images, run
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.https.manual import ACME_CLIENTS, SHOP, blocks
from tests.support.certificates import ROOT_CA, issue
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.needs("root", "curl"), pytest.mark.timeout(900)]

PAGE = "howto/compose.md"
APPLICATION = Path(__file__).with_name("shop")


class Reader:
    """Types the page's commands, and saves its files. Paths are relative to the home directory."""

    def __init__(self, site: ComposeSite, home: Path) -> None:
        self.site, self.home = site, home

    def _adapted(self, text: str) -> str:
        prefix = self.site.environment["IMAGE_PREFIX"]
        network = self.site.environment.get("BUILD_NETWORK", "default")
        text = re.sub(r"gossip-(agent|haproxy)", rf"{prefix}-\1", text)
        text = re.sub(r" shop:(?=\S)", f" {prefix}-shop:", text)
        text = re.sub(r"(--soak|interval:) 10s", r"\1 2s", text)
        text = text.replace("docker build", f"docker build --network {network}")
        return text.replace("sudo ", "").replace("~/", f"{self.home}/")

    def type(self, commands: str, directory: str | Path = "site") -> str:
        env = self.site.environment | {"COMPOSE_PROJECT_NAME": self.site.name}
        script = f"cd {self.home / directory}\n{self._adapted(commands)}"
        return run(["sh", "-ec", script], env=env, timeout=600)

    def append(self, path: str, text: str) -> None:
        with (self.home / path).open("a") as file:
            file.write(self._adapted(text))

    def edit(self, path: str, old: str, new: str) -> None:
        file = self.home / path
        file.write_text(file.read_text().replace(old, new))

    def curl(self, arguments: str) -> str:
        address = self.site.container("haproxy").address
        ports = f"--connect-to :80:{address}:8080 --connect-to :443:{address}:8443"
        return self.type(f"curl -sS --noproxy '*' {ports} {arguments}")

    def releases(self, service: str) -> list[str]:
        return [each.inspect()["Config"]["Image"].split(":")[1] for each in self.site.containers(service)]


@pytest.fixture(scope="module")
def reader(new_site, compose_v2: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    """A reader who has started the site."""
    home = tmp_path_factory.mktemp("home")
    shutil.copytree(APPLICATION, home / "shop")
    with new_site() as site:
        site.use_plugin(compose_v2)
        made = Reader(site, home)
        build_ours, dockerfile, build_own = blocks(PAGE, "Build the images")
        made.type(build_ours, ROOT)
        made.append("shop/Dockerfile", dockerfile)
        made.type(build_own)
        made.type(*blocks(PAGE, "Make a key"))
        compose_file, settings, commands = blocks(PAGE, "Start the site")
        made.append("site/compose.yaml", re.sub(r" +ports: .*\n", "", compose_file))
        made.append("site/compose.yaml", APPLICATION.with_name("internal.yaml").read_text())
        made.append("site/lb/lb.toml", settings)
        start, request = commands.split("curl")
        status = made.type(start)
        assert all(name in status for name in names(site))
        assert "host" in made.curl(request)
        yield made


def test_scaling_a_bad_release_a_good_one_and_a_rollback_fail_no_request(reader: Reader, images: Images):
    site = reader.site
    with requests_within(site.network, ("haproxy", 8080), 40, images, "POST", "/", "10") as tally:
        for before, after in ((2, 3), (3, 1)):
            reader.edit("site/compose.yaml", f"replicas: {before}", f"replicas: {after}")
            reader.type(*blocks(PAGE, "Scale"))
            assert len(names(site)) == after
            eventually(lambda: is_served_by(site, names(site)), what="only the web containers serve")

        old = names(site)
        reader.edit("shop/Dockerfile", "ARG FAULT=", "ARG FAULT=crash")
        with pytest.raises(EngineError, match=r"(?s)last output was:.*cannot reach the database"):
            reader.type(*blocks(PAGE, "Update"))
        assert names(site) == old
        assert reader.type("cat .env") == "RELEASE=1"

        reader.edit("shop/Dockerfile", "ARG FAULT=crash", "ARG FAULT=none")
        assert reader.type(*blocks(PAGE, "Update")).count("shop: migrate") == 1
        assert reader.releases("web") == reader.releases("worker") == ["2"]

        updated = names(site)
        reader.type(*blocks(PAGE, "Scale"))
        assert names(site) == updated

        reader.type(*blocks(PAGE, "Roll back"))
        assert reader.releases("web") == reader.releases("worker") == ["1"]
    assert tally.answered == tally.sent > 0, tally.failures


def test_https_is_served_after_a_reload_and_follows_a_renewal(reader: Reader) -> None:
    copy, settings = blocks(ACME_CLIENTS, "Copy certificates into a container")
    reader.append("site/root.pem", ROOT_CA.pem.decode())
    request = f"-fL --cacert root.pem -w '%{{certs}}' http://{SHOP}/"

    def install_certificate() -> str:
        issued = issue(SHOP)
        (reader.home / "site/fullchain.pem").write_bytes(issued.chain)
        (reader.home / "site/privkey.pem").write_bytes(issued.key)
        reader.type(copy)
        return issued.leaf.decode()

    first = install_certificate()
    account = "site/lb/accounts/ca/directory/1"
    (reader.home / account).mkdir(parents=True)
    reader.append(f"{account}/private_key.json", '{"kty": "RSA", "n": "a", "e": "b"}')
    reader.append("site/lb/lb.toml", settings)
    reader.type(*blocks(PAGE, "Reload the settings"))
    eventually(lambda: first in reader.curl(request), what="HTTP is redirected to HTTPS")
    assert re.fullmatch(r"test\..{43}", reader.curl(f"http://{SHOP}/.well-known/acme-challenge/test"))
    renewed = install_certificate()
    eventually(lambda: renewed in reader.curl(request), what="the renewed certificate is served")
