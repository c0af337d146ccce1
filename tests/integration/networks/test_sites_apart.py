"""Sites without a key stay apart when addresses and DNS names pass from one site to the other."""

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.networks.hosts import TIMEOUT, Names, wait_for_cluster
from tests.support.agents import OURS, SERF
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.needs("netns")]

WRONG_NAME = "the agent at this address is not"
IN_IMAGE = (
    sys.executable,
    "-c",
    "from gossip.agent.config import image_defaults; image_defaults.IS_IN_IMAGE = True; "
    "from gossip.cli.main import main; main()",
)


def kill(agent):
    agent.signal(signal.SIGKILL)
    agent.wait(TIMEOUT)


@pytest.mark.parametrize("program", [OURS, pytest.param(SERF, marks=pytest.mark.serf)], ids=["ours", "serf"])
def test_failed_members_address_leads_only_to_that_member(net, program):
    lb = net.start("lb", "-log-level=debug")
    web = net.start("web", f"-join={lb.host}", program=program)
    wait_for_cluster(lb, web)
    kill(web)
    eventually(lambda: lb.statuses()["web"] == "failed", TIMEOUT, "the failure")
    staging = net.start("staging", after=web, program=program)
    eventually(lambda: f"{WRONG_NAME} web" in lb.log.read_text(), TIMEOUT, "a reconnect")
    assert ("staging" in lb.members(), list(staging.members())) == (False, ["staging"])
    assert "protocol" not in lb.run("doctor").stdout
    kill(staging)
    wait_for_cluster(lb, net.start("web", after=staging, program=program, log="returned"))


@pytest.mark.serf
def test_name_of_a_one_off_seed_does_not_lead_to_another_site(net, tmp_path):
    names = Names(tmp_path)
    old, new = net.start("old-lb"), net.start("new-lb", program=SERF)  # Serf logs pings for other members
    names.resolve_seed_to(old.host)
    web = net.start("web", "-join=gossip", starter=names.starter)
    wait_for_cluster(old, web)
    names.resolve_seed_to(new.host)
    old.run("leave")
    eventually(lambda: "unexpected node old-lb" in new.log.read_text(), TIMEOUT, "a reconnect")
    assert list(new.members()) == ["new-lb"]


@pytest.mark.serf
def test_groups_with_serf_members_merge_when_their_seed_starts(net, tmp_path):
    names, agents = Names(tmp_path), []
    for group in ("east", "west"):
        serf = net.start(f"serf-{group}", program=SERF)
        ours = net.start(f"ours-{group}", f"-join={serf.host}", "-retry-join=gossip", starter=names.starter)
        wait_for_cluster(serf, ours)
        agents += serf, ours
    seed = net.start("seed", program=SERF)
    names.resolve_seed_to(seed.host)
    wait_for_cluster(seed, *agents)


def test_search_list_is_used_only_for_a_name_that_has_always_needed_it(net, tmp_path):
    lb, other, matches = net.start("lb"), net.start("other"), tmp_path / "matches"
    names = Names(tmp_path, server=other.host, search="corp.test")
    names.resolve_seed_to(lb.host)
    server = (sys.executable, Path(__file__).with_name("wildcard_dns.py"), other.host)
    with matches.open("w") as output:
        dns = subprocess.Popen(("ip", "netns", "exec", other.namespace, *server), stdout=output)
    try:
        web = net.start("web", "-retry-join=gossip", starter=names.starter)
        wait_for_cluster(lb, web)
        names.resolve_seed_to()
        lb.run("leave")
        eventually(lambda: matches.read_text().count("match") >= 3, TIMEOUT, "three lookups")
        assert "other" not in web.members()
        wait_for_cluster(other, net.start("pod", "-retry-join=gossip", starter=names.starter))
    finally:
        dns.kill()
        dns.wait()


@pytest.mark.parametrize(("options", "key"), [((), "notices"), (("-retry-join=lb",), "findings")])
def test_missing_seed_of_a_lone_container_fails_doctor_only_if_it_is_configured(net, tmp_path, options, key):
    starter = (*Names(tmp_path).starter[: -len(OURS)], *IN_IMAGE)
    done = net.start("web", "-service=web=8000", *options, starter=starter).run("doctor", "--format=json")
    report = json.loads(done.stdout)
    assert [part for part in ("notices", "findings") for each in report[part] if each["check"] == "seed"] == [
        key
    ]
    assert done.returncode == bool(report["findings"])
