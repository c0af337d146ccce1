"""``gossip drain``, ``undrain`` and ``cancel`` on a virtual clock."""

import pytest

from gossip.deploy.cancel import cancel
from gossip.deploy.manual import drain, undrain
from gossip.drain.hold_query import Question, Report, Verdict
from gossip.drain.holds import Kind
from gossip.errors import ConfigError
from tests.unit.deploy.virtual_host import API, WEB, VirtualHost, hold


@pytest.fixture
def host():
    return VirtualHost(WEB | API)


def test_a_drain_lasts_until_undrain_and_replaces_earlier_drains(host):
    for hold_id in "ab":
        assert host.run(drain, "api", hold_id=hold_id).drained == ("api",)
    assert set(host.tags) == {"svc.web", "out.api", "hold.b"}
    assert host.holds[0].forbids_traffic
    assert host.run(undrain).message == "api, web in rotation at lb"
    assert host.tags == WEB | API


def test_a_drain_that_is_not_confirmed_changes_nothing(host):
    host.reports[Question.DRAIN] = Report(Verdict.NEEDED, waiting=1)
    assert (host.run(drain).exit_code, host.tags, host.events) == (124, WEB | API, ["draining"])


def test_undrain_returns_only_the_services_that_are_ready(host):
    host.run(drain, hold_id="d")
    host.broken = {80}
    outcome = host.run(undrain)
    assert (outcome.exit_code, outcome.drained, "svc.api" in host.tags) == (124, ("web",), True)
    assert outcome.message.endswith("Still drained: web.")


def test_undrain_that_loses_its_agent_fails_and_names_no_drained_service(host):
    host.run(drain, hold_id="d")
    host.broken = {80}
    host.at(host.time + 1, is_agent_up=False)
    outcome = host.run(undrain)
    assert outcome.exit_code != 0
    assert outcome.drained == ()


def test_undrain_without_waiting_ends_only_the_drain_of_a_removed_instance():
    host = VirtualHost({"svc.web": "80 82 84"})
    host.run(drain, "web=80", hold_id="a")
    host.run(drain, "web=82", hold_id="b")
    host.tags["svc.web"] = "80 84"
    assert host.run(undrain, "web=82").exit_code == 124
    assert host.run(undrain, "web=82", no_wait=True).message == "web=82 no longer drained"
    assert [each.id for each in host.holds] == ["a"]


@pytest.mark.parametrize(
    ("phase", "options", "is_ended"),
    [
        ("failed", {}, True),
        ("failed", {"keep_failed": True}, False),
        ("running", {}, False),
        ("running", {"force": True}, True),
        ("waiting", {}, False),
    ],
)
def test_undrain_ends_a_deploy_only_if_it_has_failed_or_is_forced(host, phase, options, is_ended):
    host.set_hold(hold(phase))
    assert (host.run(undrain, "web", **options).exit_code, not host.holds) == (0, is_ended)


def test_undrain_keeps_the_name_of_a_release_whose_deploy_was_killed():
    host = VirtualHost(WEB | {"rel.web": "v1"})
    host.set_hold(hold("failed", "a:v2"))
    host.run(undrain)
    assert host.tags == WEB | {"rel.web": "v2"}


def test_undrain_with_force_ends_a_waiting_deploy_that_publishes_its_hold_again(host):
    host.set_hold(hold("waiting"))
    host.broken = {80}
    host.at(0.1, lambda: host.set_hold(hold("claiming")))
    host.run(undrain, force=True)
    assert host.holds == []


def test_undrain_of_one_instance_does_not_end_the_drain_of_its_whole_service(host):
    host.run(drain, "web")
    assert (host.run(undrain, "web=80", hold_id="y").exit_code, "out.web" in host.tags) == (124, True)


def test_undrain_ends_the_drain_of_an_earlier_version_and_of_a_service_that_was_removed():
    host = VirtualHost({"out.web": "80"})
    host.set_hold(hold("running", targets=("gone",), kind=Kind.DRAIN))
    assert (host.run(undrain).exit_code, host.tags) == (0, WEB)


def test_undrain_waits_for_a_named_service_but_rejects_a_host_without_services():
    host = VirtualHost({})
    with pytest.raises(ConfigError, match="gossip-lb undrain NAME"):
        host.run(undrain)
    host.at(5, tags=WEB)
    assert host.run(undrain, "web").message == "web in rotation at lb"


def test_undrain_says_what_else_keeps_a_service_out(host):
    host.reports[Question.USE] = Report(Verdict.WITHHELD, "an operator has drained it")
    outcome = host.run(undrain)
    assert (outcome.exit_code, "(lb: an operator has drained it)" in outcome.message) == (0, True)


def test_cancel_returns_when_one_load_balancer_has_seen_the_deploys_end():
    host = VirtualHost({})
    host.add_balancer("lb-2")
    done = Report(Verdict.YES, "cancelled the deploys on a")
    host.reports[Question.CANCEL] = lambda name: done if name == "lb" and host.time > 3 else None
    outcome = host.run(cancel, "web")
    assert (outcome.exit_code, outcome.message, host.events) == (0, "web: cancelled the deploys on a", [])


@pytest.mark.parametrize(
    ("version", "words"), [(None, "gossip undrain --force"), (4, "not confirmed after 30 s")]
)
def test_cancel_fails_if_no_load_balancer_confirms_it(version, words):
    host = VirtualHost(version=version)
    host.reports[Question.CANCEL] = None
    outcome = host.run(cancel, "web")
    assert (outcome.exit_code, words in outcome.message) == (124, True)


@pytest.mark.parametrize(("service", "words"), [("wbe", "they have api, web"), ("web=80", "write only web")])
def test_cancel_rejects_what_is_not_a_service(host, service, words):
    host.reports[Question.CANCEL] = Report(Verdict.NOT_MINE, backends=("web", "api"))
    with pytest.raises(ConfigError, match=words):
        host.run(cancel, service)
