"""Follows docs/howto/compose.md with Compose v2. test_visitors.py has its recipe for static files."""

import re
from collections.abc import Iterator

import pytest

from tests.e2e.containers.engine import EngineError, Images
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.readme_site import COMPOSE_PAGE as PAGE
from tests.e2e.containers.readme_site import Reader, apply_diff, write_plain_shop
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.https.manual import ACME_CLIENTS, SHOP, blocks
from tests.support.certificates import ROOT_CA, issue
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.needs("root", "curl"), pytest.mark.timeout(900)]


class ShopReader(Reader):
    def curl(self, arguments: str) -> str:
        address = self.site.container("haproxy").address
        ports = f"--connect-to :80:{address}:8080 --connect-to :443:{address}:8443"
        return self.type(f"curl -sS --noproxy '*' {ports} {arguments}")

    def releases(self, service: str) -> list[str]:
        return [each.inspect()["Config"]["Image"].split(":")[1] for each in self.site.containers(service)]


@pytest.fixture(scope="module")
def reader(new_site, images, compose_v2: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    """A reader who has started the site."""
    folder = tmp_path_factory.mktemp("home") / "shop"
    write_plain_shop(folder)
    with new_site() as site:
        site.use_plugin(compose_v2)
        made = ShopReader(site, images, folder)
        make_key, *secrets = blocks(PAGE, "Make a key")
        made.type(make_key)
        for diff in secrets:
            apply_diff(folder / "compose.yaml", diff)
        made.start(2)
        yield made


def test_scaling_a_bad_release_a_good_one_and_a_rollback_fail_no_request(reader, images: Images):
    site = reader.site
    with requests_within(site.network, ("haproxy", 8080), 40, images, "POST", "/", "10") as tally:
        reader.append("lb/lb.toml", *blocks(PAGE, "Add a health check"))
        reader.type(*blocks(PAGE, "Reload the settings"))
        tags, build = blocks(PAGE, "Name your releases")
        apply_diff(reader.folder / "compose.yaml", reader.adapted(tags))
        reader.type(build)
        for before, after in ((2, 3), (3, 1)):
            reader.edit("compose.yaml", f"replicas: {before}", f"replicas: {after}")
            reader.type(*blocks(PAGE, "Scale"))
            assert len(names(site)) == after
            eventually(lambda: is_served_by(site, names(site)), what="only the web containers serve")

        old = names(site)
        reader.edit("Dockerfile", "ARG FAULT=", "ARG FAULT=crash")
        with pytest.raises(EngineError, match=r"(?s)last output was:.*cannot reach the database"):
            reader.type(*blocks(PAGE, "Update"))
        assert names(site) == old
        assert reader.type("cat .env") == "RELEASE=1"

        reader.edit("Dockerfile", "ARG FAULT=crash", "ARG FAULT=none")
        assert reader.type(*blocks(PAGE, "Update")).count("shop: migrate") == 1
        assert reader.releases("web") == reader.releases("worker") == ["2"]

        updated = names(site)
        reader.type("docker compose up -d")
        assert names(site) == updated

        reader.type(*blocks(PAGE, "Roll back"))
        assert reader.releases("web") == reader.releases("worker") == ["1"]
    assert tally.answered == tally.sent > 0, tally.failures


def test_https_is_served_after_a_reload_and_follows_a_renewal(reader) -> None:
    copy, settings = blocks(ACME_CLIENTS, "Copy certificates into a container")
    reader.append("root.pem", ROOT_CA.pem.decode())
    request = f"-fL --cacert root.pem -w '%{{certs}}' http://{SHOP}/"

    def install_certificate() -> str:
        issued = issue(SHOP)
        (reader.folder / "fullchain.pem").write_bytes(issued.chain)
        (reader.folder / "privkey.pem").write_bytes(issued.key)
        reader.type(copy)
        return issued.leaf.decode()

    first = install_certificate()
    account = "lb/accounts/ca/directory/1"
    (reader.folder / account).mkdir(parents=True)
    reader.append(f"{account}/private_key.json", '{"kty": "RSA", "n": "a", "e": "b"}')
    reader.append("lb/lb.toml", settings)
    reader.type(*blocks(PAGE, "Reload the settings"))
    eventually(lambda: first in reader.curl(request), what="HTTP is redirected to HTTPS")
    assert re.fullmatch(r"test\..{43}", reader.curl(f"http://{SHOP}/.well-known/acme-challenge/test"))
    renewed = install_certificate()
    eventually(lambda: renewed in reader.curl(request), what="the renewed certificate is served")
