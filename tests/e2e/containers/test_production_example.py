"""Follows examples/production/README.md with a Django shop, and tries each feature after an update."""

import re
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.e2e.containers.authority import authority_on
from tests.e2e.containers.build import build_agent, build_dockerfile
from tests.e2e.containers.readme_site import DJANGO_LINES, apply_diff, build_django, write_site
from tests.e2e.containers.rig import NEEDS_RIG, Rig, docker_hosts
from tests.e2e.https.manual import SHOP, blocks
from tests.support.certificates import ROOT_CA
from tests.support.paths import ROOT
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.docker,
    NEEDS_RIG,
    pytest.mark.needs("curl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(900),
]

EXAMPLE, PAGE = ROOT / "examples/production", "../examples/production/README.md"
URL = f"https://{SHOP}"
MORE_PATHS = """RUN echo 'urlpatterns += [path("healthz", page), path("admin/", page)]' >>shop.py\n"""
RATE_LIMIT = 600
"""Requests per minute."""


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: str


class Shop:
    """The example on a Docker host of its own. `root` is the certificate that its clients trust."""

    def __init__(self, rig: Rig, folder: Path, docker_config: str, root: Path) -> None:
        self._rig, self._folder, self._docker_config = rig, folder, docker_config
        self.curl = f"curl -sS -m 60 --cacert {root} --connect-to ::{rig.hosts[0].address}:"
        self.old_stylesheet = ""
        self.pages_during_update: list[Response] = []

    def type(self, commands: str) -> str:
        return self._rig.type(self._rig.hosts[0], commands, self._folder, self._docker_config)

    def get(self, url: str, options: str = "") -> Response:
        status, *lines = [*self.type(f"{self.curl} -i {options} '{url}'").splitlines(), ""]
        end = lines.index("")
        headers = dict(line.split(": ", 1) for line in lines[:end])
        return Response(int(status.split()[1]), headers, "".join(lines[end:]))

    def stylesheet(self) -> str:
        return URL + re.search(r'/static/[^"]+\.css', self.get(URL).body)[0]

    def start(self) -> None:
        (self._folder / "release").write_text("1")
        self.type(*blocks(PAGE, "Start the site"))
        eventually(lambda: self.get(self.stylesheet()).status == 200, 180, "HTTPS is served", interval=1)
        eventually(lambda: self.get(f"https://www.{SHOP}"), 120, "www has a certificate", interval=1)

    def update(self) -> None:
        self.old_stylesheet = self.stylesheet()
        (self._folder / "release").write_text("2")
        with ThreadPoolExecutor() as pool:
            update = pool.submit(self.type, *blocks(PAGE, "Deploy a release"))
            while not update.done():
                self.pages_during_update.append(self.get(URL))
                time.sleep(90 / RATE_LIMIT)  # stays below the limit
            update.result()

    def move(self) -> None:
        """Replace the host with an empty one at the same address, which gets only the backup."""
        back_up, restore = blocks(PAGE, "Back up or move the site")
        self.type(back_up)
        self._rig.hosts[0].replace_disk()
        shutil.rmtree(self._folder)
        self._folder.mkdir()
        self.type(restore)


@pytest.fixture(scope="module")
def shop(images, compose_v2, tmp_path_factory) -> Iterator[Shop]:
    folder = tmp_path_factory.mktemp("home") / "shop"
    write_site(folder, "FROM gossip-django", MORE_PATHS + DJANGO_LINES)
    shutil.copytree(EXAMPLE, folder, dirs_exist_ok=True)
    apply_diff(folder / "compose.yaml", "-    deploy: {replicas: 3}\n+    deploy: {replicas: 2}")
    # The host cannot reach a package mirror.
    static = build_dockerfile(images, "static", (EXAMPLE / "static.Dockerfile").read_text())
    wanted = build_django(images), build_agent(images), f"{images.prefix}-haproxy", static
    with docker_hosts(1) as rig, authority_on(rig, folder.with_name("pebble")) as authority:
        rig.hosts[0].load(*wanted, prefix=images.prefix)
        rig.hosts[0].docker("tag", "gossip-static", "shop-static")
        (folder / "lb/ca.pem").write_bytes(ROOT_CA.pem)
        diff = f' [lb]\n+acme_directory = "{authority.url}"\n+acme_ca_file = "/etc/gossip/ca.pem"'
        apply_diff(folder / "lb/lb.toml", diff)
        made = Shop(rig, folder, compose_v2, authority.root)
        made.start()
        made.update()
        yield made


def test_update_fails_no_request_and_leaves_compose_nothing_to_change(shop):
    assert {page.status for page in shop.pages_during_update} == {200}
    assert {shop.get(URL).headers["x-release"] for _ in range(4)} == {"2"}
    containers = shop.type("docker compose ps -q")
    assert shop.type("docker compose up -d && docker compose ps -q") == containers


def test_stylesheets_of_both_releases_are_served(shop):
    assert shop.get(shop.old_stylesheet).body == "/* 1 */"
    assert shop.get(shop.stylesheet()).body == "/* 2 */"


def test_every_service_encrypts_its_gossip(shop):
    for service in ("web", "static", "haproxy"):
        assert "encrypted = true" in shop.type(
            f"docker compose exec -T {service} /opt/gossip/bin/gossip info"
        )


def test_health_checks_pass_and_nothing_warns(shop):
    check = shop.type("docker compose exec -T haproxy gossip-lb check")
    assert f"2 of 2 servers pass the health check 'GET /healthz' (Host: {SHOP})" in check
    assert "warn" not in check.lower()
    assert shop.type("docker compose exec -T haproxy gossip-lb status").startswith("OK")


@pytest.mark.parametrize("origin", [f"http://{SHOP}", f"http://www.{SHOP}", f"https://www.{SHOP}"])
def test_other_origins_redirect_to_the_site(shop, origin):
    assert shop.type(f"{shop.curl} -fL -o /dev/null -w '%{{url_effective}}' '{origin}/?a'") == f"{URL}/?a"


def test_admin_needs_the_password(shop):
    logins = "", "-u admin:wrong", "-u 'admin:replace this password'"
    assert [shop.get(f"{URL}/admin/", login).status for login in logins] == [401, 401, 200]


def test_requests_follow_their_page_and_files_get_no_cookie(shop):
    page = shop.get(URL, "-H 'Accept: text/html' -c cookies")
    containers = {shop.get(f"{URL}/basket", "-b cookies").headers["x-container"] for _ in range(4)}
    assert containers == {page.headers["x-container"]}
    assert "set-cookie" not in shop.get(shop.old_stylesheet).headers


def test_pages_stylesheets_and_scripts_are_compressed(shop):
    for url in (URL, shop.old_stylesheet, f"{URL}/static/site.js"):
        assert shop.get(url, "--compressed").headers["content-encoding"] == "gzip"


def test_rate_limit_stops_only_the_pages_of_one_address(shop):
    shop.type("ip address add 10.0.0.99/24 dev eth0")
    other = "--interface 10.0.0.99"
    flood = f"{shop.curl} {other} -o /dev/null -w '%{{http_code}} ' '{URL}/basket?[1-{2 * RATE_LIMIT}]'"
    statuses = shop.type(flood).split()
    assert set(statuses[:RATE_LIMIT]) == {"200"}
    assert "429" in statuses
    assert shop.get(shop.old_stylesheet, other).status == 200
    assert shop.get(URL).status == 200


@pytest.mark.soak
def test_emergency_rollback_ends_the_errors_of_three_replicas(shop, show):
    shop.type("sed -i 's/replicas: 2/replicas: 3/' compose.yaml; printf bad-basket >release")
    shop.type("echo RELEASE=3 >>.env; docker compose build web; docker compose up -d")
    eventually(lambda: shop.get(f"{URL}/basket").status == 500, 120, "the bad release serves", interval=1)
    _, emergency = blocks(PAGE, "Roll back")
    began, statuses = time.monotonic(), []
    with ThreadPoolExecutor() as pool:
        rollback = pool.submit(shop.type, emergency)
        while not rollback.done():
            statuses.append(shop.get(f"{URL}/basket").status)
            time.sleep(90 / RATE_LIMIT)
        rollback.result()
    assert {shop.get(f"{URL}/basket").headers["x-release"] for _ in range(6)} == {"1"}
    show(f"release 1 serves after {time.monotonic() - began:.0f} s")
    assert set(statuses) <= {200, 500}


@pytest.mark.soak
def test_moved_site_keeps_its_release_certificate_and_static_files(shop):
    def facts() -> tuple[str | None, ...]:
        certificate = shop.type(f"{shop.curl} -o /dev/null -w '%{{certs}}' {URL}")
        return shop.get(URL).headers.get("x-release"), certificate, shop.get(shop.old_stylesheet).body

    before = facts()
    shop.type("printf bad-page >release")
    shop.move()
    eventually(lambda: facts() == before, 120, lambda: str(facts()), interval=1)


@pytest.mark.soak
def test_restored_settings_directory_needs_the_advised_restart(shop):
    reload = "docker compose exec -T haproxy gossip-lb reload"
    assert "restart the container" in shop.type(f"cp -a lb copy; rm -r lb; mv copy lb; ! {reload} 2>&1")
    shop.type("docker compose restart haproxy")
    eventually(lambda: shop.type(reload), 120, "the reload succeeds", interval=1)
