"""The README's story works as written, and so does the example site that it links to."""

import json
import re
from collections import Counter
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
from tests.support.paths import ROOT
from tests.support.readme import README, blocks_of, session_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

MAX_LINES = 20
MAX_HTTPS_LINES = 5


@NEEDS_RIG
@pytest.mark.needs("curl", "pebble", "pebble-challtestsrv")
def test_pythons_own_web_server_is_started_listed_deployed_and_gets_https(images, compose_v2, tmp_path):
    dockerfile, compose_file = re.findall(r"```(?:dockerfile|yaml)\n(.*?)```", README.read_text(), re.DOTALL)
    assert len((dockerfile + compose_file).splitlines()) <= MAX_LINES
    (build, start), deploy, _, (restart,) = blocks_of(README, "Put your application behind HAProxy")
    assert build == "~/gossip/images/build"  # which the fixture `images` has run
    (tmp_path / "gossip").symlink_to(ROOT)
    project = tmp_path / "shop"
    project.mkdir()
    command = 'CMD ["python3", "-m", "http.server"]'
    (project / "Dockerfile").write_text(f"FROM {BASES[1]}\n{dockerfile}COPY release /\n{command}")
    (project / "compose.yaml").write_text(compose_file)
    (project / "release").write_text("1\n")
    with docker_hosts(1) as rig:
        (host,) = rig.hosts
        host.load(BASES[1], build_agent(images), f"{images.prefix}-haproxy", prefix=images.prefix)

        def typed(*commands):
            return rig.type(host, "\n".join(commands), project, compose_v2)

        def served(path):
            return set(typed(f"curl -fs 'http://localhost:8080/{path}?[1-6]' || true").split())

        typed(start)
        names = set(host.docker("ps", "-q", "--filter=name=-web-").split())
        assert len(names) == 3
        eventually(lambda: served("etc/hostname") == names, 120, "all web containers serve")

        commands, shown = session_of(README)
        printed = []

        def prints_what_is_shown():
            printed[:] = typed(*(f"{each} || true" for each in commands)).splitlines()
            return shapes(shown) <= shapes(printed)

        eventually(prints_what_is_shown, 60, lambda: "the README's output instead of\n" + "\n".join(printed))

        (project / "release").write_text("2\n")
        typed(*deploy)
        assert served("release") == {"2"}

        (project / "compose.yaml").write_text(with_https(compose_file))
        with authority_on(rig, tmp_path / "pebble") as authority:
            use_only(authority, project)
            typed(restart)
            request = f"curl -fsL --cacert {authority.root} --connect-to ::{host.address}: -w %{{scheme}}"
            eventually(lambda: typed(f"{request} http://{SHOP}/").upper().endswith("HTTPS"), 120, "HTTPS")


def shapes(lines: list[str]) -> Counter[str]:
    """Count the lines, without what changes between runs: IDs, numbers, error rates and alignment."""
    changing = re.compile(r"[0-9a-f]{8,}|\d[\d.]*%?| - ")
    return Counter(" ".join(changing.sub(" N ", line).split()) for line in lines if line != "...")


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


def test_the_example_site_serves_and_lists_its_members(new_site):
    (commands,) = blocks_of(ROOT / "docs/howto/containers.md", "Try an example")
    up, members = (
        each.removeprefix("docker compose ").replace("exec", "exec -T").split() for each in commands
    )
    with new_site() as site:
        site.compose(*up, timeout=500)
        eventually(lambda: is_served_by(site, names(site)), 60, "all web containers serve")
        assert site.compose(*members).count("alive") == len(names(site)) + 1
