"""With or without ``--check``, ``GET /`` must return a status below 500 if it did so before the command."""

import pytest

from gossip.deploy.deploy import deploy
from gossip.deploy.host import MemberView, ProbeResult
from gossip.deploy.manual import undrain
from gossip.deploy.outcome import AWAITS_ADMISSION, RolloutError
from gossip.deploy.ready import ready
from gossip.drain.hold_query import Question, Replacement, Report, Verdict
from gossip.drain.holds import UNCHECKED_ID, Kind, with_abandoned
from tests.unit.deploy.virtual_host import WEB, VirtualHost, hold

OWN = "10.0.0.1"
DOWN, HUNG, NOT_HTTP, MAPPED = "down", "hung", "not HTTP", "behind a mapped port"


class Host(VirtualHost):
    """A release is the status of its ``GET /``, or one of the other states above."""

    def __init__(self, running, tags=WEB):
        super().__init__(tags)
        self.releases = {OWN: running}  # by address

    async def probe(self, endpoint, check, headers, wait, _scope, _skips):
        self.probes.append((endpoint, check, headers))
        release = self.releases[endpoint[0]]
        if release in (DOWN, MAPPED):
            return ProbeResult("nothing accepts connections", is_behind_nat=release == MAPPED)
        if check in ("", "/healthz"):
            return ProbeResult()
        if release == HUNG:
            await self.sleep(wait)
        if release in (HUNG, NOT_HTTP):
            return ProbeResult("no response", has_timed_out=release == HUNG)
        return ProbeResult(f"returns {release}" if release >= 400 else "", status=release)

    def install(self, release, hold_id="x", **options):
        self.on_command = lambda: self.releases.update({OWN: release})
        return self.run(deploy, hold_id=hold_id, up_timeout=1, **options)

    def admits(self, *old, services=(), **options):
        try:
            self.run(ready, *services, up_timeout=1, replacement=Replacement(old), **options)
        except RolloutError:
            return False
        return True


@pytest.mark.parametrize("after", [200, 302, 404, 499, 500, 503, HUNG, NOT_HTTP])
@pytest.mark.parametrize("before", [200, 302, 401, 404, 500, DOWN, HUNG, NOT_HTTP])
@pytest.mark.parametrize("check", [(), ("/healthz",)])
def test_only_a_page_that_has_worked_must_still_work(check, before, after):
    works = (200, 302, 401, 404, 499)
    outcome = Host(before).install(after, check=check)
    assert outcome.drained == (("web",) if before in works and after not in works else ())


def test_rejection_names_the_flag_that_turns_the_check_off():
    assert "returns 500 after 1 s: add --check-ignore / only if" in Host(200).install(500).message
    host = Host(200)
    assert host.install(500, check_ignore=("/",)).exit_code == 0
    assert [check for _, check, _ in host.probes] == [""]
    assert Host(200).install(500, check_ignore=("/static/",)).exit_code == 124


@pytest.mark.parametrize(
    ("options", "requested"),
    [
        ({"check": ("/healthz",)}, ["/", "/healthz", "/"]),
        ({"check": ("/healthz",), "check_ignore": ("/",)}, ["/healthz"]),
        ({"check": ("/", "/healthz")}, ["/", "/", "/healthz"]),
        ({"check": ("http://shop/",)}, ["/", "http://shop/"]),
    ],
)
def test_default_check_follows_the_other_pages_unless_a_flag_names_its_page(options, requested):
    host = Host(200)
    assert host.install(200, **options).exit_code == 0
    assert [check for _, check, _ in host.probes] == requested


def test_default_check_does_not_weaken_another_page():
    assert Host(200).install(404, check=("/shop/",)).exit_code == 124


@pytest.mark.parametrize("first", [{}, {"check": ("/",)}, {"check": ("/healthz",)}])
@pytest.mark.parametrize("broken", [500, DOWN])
def test_every_retry_is_checked_until_a_release_passes(first, broken):
    host = Host(200)
    codes = [
        host.install(broken, "a", **first),
        host.install(500, "b"),
        host.install(500, "c"),
        host.install(200),
    ]
    assert ([each.exit_code for each in codes], host.tags) == ([124, 124, 124, 0], WEB)


@pytest.mark.parametrize("usual", [500, NOT_HTTP])
def test_site_without_such_a_page_can_roll_back_after_failed_deploys(usual):
    host = Host(usual)
    codes = [host.install(DOWN, "a"), host.install(DOWN, "b"), host.install(usual)]
    assert ([each.exit_code for each in codes], host.tags) == ([124, 124, 0], WEB)


@pytest.mark.parametrize("first", [{"check": ("/healthz",)}, {"check_ignore": ("/",)}])
def test_rollback_need_not_serve_a_page_that_the_failed_deploy_has_not_required(first):
    host = Host(501)
    codes = [host.install(DOWN, "a", **first), host.install(501)]
    assert ([each.exit_code for each in codes], host.tags) == ([124, 0], WEB)


@pytest.mark.parametrize("usual", [501, NOT_HTTP])
def test_site_without_such_a_page_can_leave_out_a_check_that_was_a_mistake(usual):
    host = Host(usual)
    codes = [host.install(usual, "a", check=("/",)), host.install(usual)]
    assert ([each.exit_code for each in codes], host.tags) == ([124, 0], WEB)


@pytest.mark.parametrize(("usual", "exit_code"), [(200, 124), (500, 0)])
def test_retry_after_a_killed_deploy_knows_whether_the_page_has_worked(usual, exit_code):
    killed, left = Host(usual), {}
    killed.on_command = lambda: left.update(with_abandoned(killed.tags, killed.holds[0]))
    killed.run(deploy, hold_id="killed")
    assert Host(500, left).install(500).exit_code == exit_code


@pytest.mark.parametrize("filler", range(425, 500, 5))
def test_exemption_gives_way_to_the_hold_if_the_tags_are_full(filler):
    tags = WEB | {"note": "x" * min(filler, 490)}
    host = Host(500, tags)
    assert (host.install(500).exit_code, host.tags) == (0, tags)
    assert Host(200, tags).install(500).exit_code == 124


@pytest.mark.parametrize(("after", "drained"), [(200, ()), (500, ("web",))])
def test_service_whose_socket_has_survived_a_failed_command_is_checked(after, drained):
    host = Host(200)
    host.replaces, host.exit_code = set(), 1
    assert host.install(after).drained == drained


@pytest.mark.parametrize(
    "report", [Report(Verdict.YES, is_tcp=True), Report(Verdict.YES, is_mode_unknown=True), None]
)
def test_service_that_may_use_tcp_gets_no_http_request(report):
    host = Host(200)
    host.reports[Question.SERVERS] = report
    assert (host.install(DOWN, "a").exit_code, host.install(500).exit_code) == (124, 0)
    assert {check for _, check, _ in host.probes} == {""}


def test_default_check_sends_the_headers_that_the_load_balancer_names():
    host = Host(200)
    host.reports[Question.SERVERS] = Report(Verdict.YES, check_headers=(("Host", "shop"),))
    host.reports[Question.USE] = Report(Verdict.YES)
    assert host.install(200).warnings == ()
    assert host.probes == [((OWN, 80), "/", {"Host": "shop"})] * 2


def test_hung_release_delays_its_repair_by_ten_seconds():
    host = Host(HUNG, {"svc.web": "80 81 82"})
    assert 10 <= host.install(200).phases["turn"] < 11


# --- A new container


@pytest.mark.parametrize(("old", "is_admitted"), [(200, False), (404, False), (500, True), (DOWN, True)])
def test_new_container_is_checked_if_the_replaced_container_has_the_page(old, is_admitted):
    host = Host(500)
    host.others["old"], host.releases["10.0.1.1"] = MemberView("old", "alive", WEB, "10.0.1.1"), old
    assert (host.admits("old"), host.admits()) == (is_admitted, True)
    assert host.admits("old", check=("/healthz",)) is is_admitted
    host.tags = {"svc.web": "80 10.0.1.1:80"}
    assert host.admits("web=10.0.1.1:80", services=[f"web={OWN}:80"]) is is_admitted


def test_replaced_member_cannot_direct_the_request_to_a_third_party():
    host = Host(500)
    host.others["old"] = MemberView("old", "alive", {"svc.web": "10.9.9.9:80"}, "10.0.1.1")
    assert host.admits("old")
    assert {endpoint for endpoint, _, _ in host.probes} == {(OWN, 80)}


@pytest.mark.parametrize(
    ("hold_id", "release", "awaits"),
    [(UNCHECKED_ID, 200, True), (UNCHECKED_ID, DOWN, False), ("d", 200, False)],
)
def test_ready_tells_a_container_that_only_waits_for_its_admission(hold_id, release, awaits):
    host = Host(release)
    host.set_hold(hold("running", hold_id, kind=Kind.DRAIN))
    host.reports[Question.USE] = Report(Verdict.WITHHELD, "drained")
    with pytest.raises(RolloutError) as raised:
        host.run(ready, up_timeout=0)
    assert (raised.value.exit_code == AWAITS_ADMISSION) is awaits


# --- A port that only other hosts can reach


def test_load_balancers_judge_a_port_that_the_host_cannot_reach():
    host = Host(MAPPED)
    assert (host.install(MAPPED).exit_code, host.run(undrain).exit_code) == (0, 0)
    host.reports[Question.USE] = Report(Verdict.UNHEALTHY, "connection refused")
    assert host.install(MAPPED).drained == ("web",)


def test_port_that_the_host_cannot_reach_passes_no_check_that_needs_it():
    assert "leave out --check" in Host(MAPPED).install(MAPPED, check=("/",)).message
    assert Host(200).install(MAPPED).drained == ("web",)
    assert not Host(MAPPED).admits()
    alone = Host(MAPPED)
    alone.others.clear()
    assert alone.install(MAPPED).drained == ("web",)


def test_service_with_two_targets_is_noted_as_exempt_once():
    host, exempt = Host(500, {"svc.web": "80 81"}), []
    host.on_command = lambda: exempt.extend(host.holds[0].exempt)
    host.run(deploy, "web=80", "web=81", up_timeout=1)
    assert exempt == ["web"]
