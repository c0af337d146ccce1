"""The README's two sites work as written."""

import json
import re
from pathlib import Path

import pytest

from tests.e2e.containers.authority import authority_on
from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import BASES
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import SHOP
from tests.support.certificates import ROOT_CA
from tests.support.readme import README, session_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

MAX_LINES = 20
MAX_HTTPS_LINES = 5


@NEEDS_RIG
@pytest.mark.needs("curl", "pebble", "pebble-challtestsrv")
def test_the_pasted_lines_put_pythons_own_web_server_behind_haproxy(images, compose_v2, tmp_path):
    dockerfile, compose_file = re.findall(r"```(?:dockerfile|yaml)\n(.*?)```", README.read_text(), re.DOTALL)
    assert len((dockerfile + compose_file).splitlines()) <= MAX_LINES
    command = 'CMD ["python3", "-m", "http.server"]'
    (tmp_path / "Dockerfile").write_text(f"FROM {BASES[1]}\n{dockerfile}{command}")
    (tmp_path / "compose.yaml").write_text(compose_file)
    with docker_hosts(1) as rig:
        (host,) = rig.hosts
        host.load(BASES[1], build_agent(images), f"{images.prefix}-haproxy", prefix=images.prefix)

        def typed(commands):
            return rig.type(host, commands, tmp_path, compose_v2)

        typed("docker compose up -d")
        names = set(host.docker("ps", "-q", "--filter=name=-web-").split())
        assert len(names) == 3
        requests = "curl -fs 'http://localhost:8080/etc/hostname?[1-6]'"
        eventually(lambda: set(typed(requests).split()) == names, 120, "all web containers serve")
        eventually(lambda: typed("docker compose exec web gossip members").count("alive") == 4)

        (tmp_path / "compose.yaml").write_text(with_https(compose_file))
        with authority_on(rig, tmp_path / "pebble") as authority:
            use_only(authority, tmp_path)
            typed("docker compose up -d")
            request = f"curl -fsL --cacert {authority.root} --connect-to ::{host.address}: -w %{{scheme}}"
            eventually(lambda: typed(f"{request} http://{SHOP}/").upper().endswith("HTTPS"), 120, "HTTPS")


def with_https(compose_file: str) -> str:
    """Apply the README's diff to its Compose file."""
    (diff,) = re.findall(r"```diff\n(.*?)```", README.read_text(), re.DOTALL)
    lines = diff.splitlines(keepends=True)
    before = "".join(line[1:] for line in lines if not line.startswith("+"))
    after = "".join(line[1:] for line in lines if not line.startswith("-"))
    assert after.count("\n") - before.count("\n") <= MAX_HTTPS_LINES
    assert before in compose_file
    return compose_file.replace(before, after)


def use_only(authority: Authority, project: Path) -> None:
    """Make the project's load balancer order from `authority`."""
    (project / "ca.pem").write_bytes(ROOT_CA.pem)
    variables = {"GOSSIP_LB_ACME_DIRECTORY": authority.url, "GOSSIP_LB_ACME_CA_FILE": "/ca.pem"}
    haproxy = {"environment": variables, "volumes": ["./ca.pem:/ca.pem:ro"]}
    (project / "compose.override.yaml").write_text(json.dumps({"services": {"haproxy": haproxy}}))


def without_names_and_addresses(lines):
    return sorted(line.split()[2:] for line in lines)


def test_the_example_site_serves_and_lists_its_members(new_site):
    commands, shown = session_of(README)
    up, members = (
        each.removeprefix("docker compose ").replace("exec", "exec -T").split() for each in commands
    )
    with new_site() as site:
        site.compose(*up, timeout=500)
        eventually(lambda: is_served_by(site, names(site)), 60, "all web containers serve")
        printed = site.compose(*members)
    assert without_names_and_addresses(printed.splitlines()) == without_names_and_addresses(shown), printed
