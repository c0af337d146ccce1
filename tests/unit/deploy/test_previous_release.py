"""Beyond the first status, ``--check`` rejects only what the previous release does better."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.deploy.deploy import deploy
from gossip.deploy.host import CheckScope, MemberView, ProbeResult
from gossip.deploy.manual import undrain
from gossip.deploy.outcome import RolloutError
from gossip.deploy.page import Asset, Page, RedirectFault
from gossip.deploy.page_rules import baseline_of, judge
from gossip.deploy.ready import ready
from gossip.drain.baselines import NO_BASELINE
from gossip.drain.hold_query import Question, Replacement, Report, Verdict
from gossip.drain.holds import with_abandoned, with_holds
from tests.unit.deploy.virtual_host import WEB, VirtualHost, hold

OWN = "10.0.0.1"
DOWN, HUNG = "down", "hung"


def page(files=""):
    """Return a page with `files`, which are separated by spaces. A "!" marks a missing file."""
    assets = (
        Asset(each[1:], 404, "returns 404") if each[0] == "!" else Asset(each) for each in files.split()
    )
    return Page("/", "GET /", "shop", "/", assets=tuple(assets), is_html=True)


def faulty(fault):
    return Page("/", "GET /", "shop", fault=fault, problem="redirects in a loop")


GOOD, PREFIXED = page("/static/a.css /static/b.js"), page("!/git/a.css !/git/b.js")
LOOP, ERROR = faulty(RedirectFault.LOOP_AT_OTHER_PATH), faulty(RedirectFault.ERROR)


class Host(VirtualHost):
    def __init__(self, running, tags=WEB):
        super().__init__(tags)
        self.releases = {OWN: running}  # by address

    async def probe(self, endpoint, check, headers, wait, scope):
        self.probes.append((endpoint[0], endpoint[1], check))
        release = self.releases[endpoint[0]]
        if release == HUNG:
            await self.sleep(wait)
        if release in (DOWN, HUNG):
            return ProbeResult("returns 500")
        if not check:
            return ProbeResult()
        return ProbeResult(
            page=release._replace(check=check, assets=release.assets * (scope is CheckScope.ASSETS))
        )

    def install(self, release, hold_id="x", **options):
        self.on_command = lambda: self.releases.update({OWN: release})
        return self.run(
            deploy, hold_id=hold_id, **{"check": ("/",), "check_assets": True, "up_timeout": 1} | options
        )

    def add_container(self, name, release, *holds, status="alive", tags=WEB):
        address = f"10.0.1.{len(self.others)}"
        self.others[name] = MemberView(name, status, with_holds(tags, holds), address)
        self.releases[address] = release

    def admits(self, *old, services=()):
        options = {"check": ("/",), "check_assets": True, "up_timeout": 1, "replacement": Replacement(old)}
        try:
            self.run(ready, *services, **options)
        except RolloutError:
            return False
        return True


@pytest.mark.parametrize(
    ("old", "new", "passes"),
    [
        pytest.param("!/git/a !/git/b", "!/git/c !/other/d", True, id="no file loads in either release"),
        pytest.param("/s/a !/s/gone?1", "/s/b !/s/gone?2", True, id="one file was always missing"),
        pytest.param("/s/a !/s/gone", "!/s/a !/s/gone", False, id="and so are the others now"),
        pytest.param("/s/a !/s/gone", "/s/a !/s/gone !/s/new", False, id="and so is a new file"),
        pytest.param("/s/a !/old/gone", "/s/a !/old/other", False, id="and so is its neighbour"),
        pytest.param("/a !/gone?1 !/gone?2", "/a !/gone/b", False, id="a file is no directory"),
        pytest.param("/a !/gone !/lost", "/a !/other", False, id="the top level is no directory"),
        pytest.param("!/s/a !/s/b", "/s/a !/s/b", False, id="the old files were deleted"),
        pytest.param("!/css/a !/js/b !/js/c", "/css/a !/js/b", False, id="from several directories"),
        pytest.param("/own !/s/a !/s/b", "/own /s/a !/s/b", False, id="except for a generated script"),
        pytest.param("/own !/s/a !/s/b", "/own !/s/c !/s/d/e", True, id="another backend has a directory"),
        pytest.param("/own !/s/a !/s/b", "!/own !/s/a !/s/b", False, id="but not the generated script"),
        pytest.param("/load?a !/load?b", "/load?a !/load?b", True, id="one query has always failed"),
        pytest.param("/load?a !/load?b", "!/load?a !/load?b", False, id="and so does another now"),
        pytest.param(
            "/load?a !/load", "/load?a !/load", True, id="the path without a query has always failed"
        ),
        pytest.param("", "!/s/a", False, id="the old page had no files"),
    ],
)
def test_missing_file_is_excused_narrowly_also_on_a_retry(old, new, passes):
    host = Host(page(old))
    outcome = host.install(page(new))
    assert (outcome.exit_code == 0) is passes
    assert any("went unchecked" in each for each in outcome.warnings) is passes
    assert (host.install(page(new), "retry").exit_code == 0) is passes
    assert host.install(page(old), "rollback").exit_code == 0 or passes


PATHS = st.sampled_from(["/a", "/a?1", "/a?2", "/b", "/s/a", "/s/a?1", "/s/b", "/s/t/a", "/u/a", "/u/b"])
PAGES = st.dictionaries(PATHS, st.sampled_from(["", "!"])).map(
    lambda files: page(" ".join(mark + path for path, mark in files.items()))
)


@given(PAGES)
def test_every_release_passes_after_itself(release):
    assert not judge(release, baseline_of(release), needs_assets=True).problem


@given(PAGES, PAGES)
def test_file_that_has_loaded_is_never_excused(old, new):
    if any(Asset(each.path) in old.assets for each in new.failed_assets):
        assert judge(new, baseline_of(old), needs_assets=True).problem


@given(PAGES)
def test_nothing_is_excused_without_a_baseline(release):
    assert bool(judge(release, NO_BASELINE, needs_assets=True).problem) is bool(release.failed_assets)


def test_excuse_says_what_went_unchecked_and_the_check_says_what_it_has_covered():
    host = Host(release := page("/s/a /s/b /s/c !/old/d?secret !/old/e"))
    (warning,) = host.install(release).warnings
    assert warning.startswith(
        "GET / needs /old/d, which returns 404, as with the previous release, so 2 files"
    )
    assert "check: web: passed, covering / and 3 files" in host.lines


def test_check_warns_only_if_no_page_of_the_service_has_a_file():
    class WithHealthPage(Host):
        async def probe(self, endpoint, check, *arguments):
            result = await super().probe(endpoint, check, *arguments)
            return ProbeResult(page=page()._replace(path=check)) if check == "/healthz" else result

    host = WithHealthPage(GOOD)
    assert host.install(GOOD, check=("/healthz", "/")).warnings == ()
    assert "check: web: passed, covering /healthz and 0 files; / and 2 files" in host.lines
    assert "no file was checked" in host.install(GOOD, check=("/healthz",)).warnings[0]
    assert host.install(GOOD, check=("/healthz",), check_assets=False).warnings == ()
    assert "check: web: passed, covering /healthz" in host.lines


def test_check_names_the_host_of_the_files_that_it_has_not_checked():
    host = Host(release := page()._replace(other_hosts=("cdn", "shop.example.com", "shop.example.com")))
    (warning,) = host.install(release).warnings
    assert warning.endswith("write --check http://shop.example.com/")
    assert any(
        line.endswith("but not 3 files of other hosts, such as shop.example.com") for line in host.lines
    )


def test_loop_that_visitors_may_not_meet_fails_if_the_assets_are_needed_and_nothing_excuses_it():
    assert Host(DOWN).install(LOOP).exit_code == 124


@pytest.mark.parametrize("before", [LOOP, ERROR, DOWN])
def test_loop_that_visitors_may_not_meet_only_warns_unless_the_page_worked_before(before):
    outcome = Host(before).install(LOOP, check_assets=False)
    assert (outcome.exit_code, len(outcome.warnings)) == (0, 1)


def test_new_loop_fails_the_deploy_its_retry_and_an_undrain():
    host = Host(GOOD)
    assert host.install(LOOP, check_assets=False).exit_code == 124
    assert host.install(LOOP, "retry", check_assets=False).exit_code == 124
    assert host.run(undrain, hold_id="undrain", check=("/",), up_timeout=1).exit_code == 124
    assert host.install(GOOD, "rollback").exit_code == 0
    assert host.tags == WEB


def test_check_without_the_flag_requests_no_file():
    assert Host(GOOD).install(PREFIXED, check_assets=False).exit_code == 0


def test_each_check_remembers_that_it_has_worked():
    host = Host(GOOD)
    host.install(DOWN, check=("/", "/other"))
    assert host.install(LOOP, "retry", check_assets=False).exit_code == 124


def test_failed_deploy_of_another_service_does_not_prevent_the_comparison():
    host = Host(PREFIXED, WEB | {"svc.api": "81"})
    host.set_hold(hold("failed", targets=["api"]))
    assert host.run(deploy, "web", check=("/",), check_assets=True, up_timeout=1).exit_code == 0


def test_deploy_says_what_fails_while_it_waits_and_warns_of_nothing_else():
    host = Host(GOOD)
    assert host.install(PREFIXED).warnings == ()
    assert any(line.startswith("check: web: waiting: GET / needs /git/a.css") for line in host.lines)


def test_deploy_without_a_check_claims_no_coverage():
    host = Host(GOOD)
    host.install(GOOD, check=(), check_assets=False)
    assert not any("covering" in line for line in host.lines)


@pytest.mark.parametrize("needs_assets", [False, True])
def test_growing_path_only_warns_if_nothing_is_known_about_the_previous_release(needs_assets):
    judgement = judge(faulty(RedirectFault.GROWING_PATH), NO_BASELINE, needs_assets=needs_assets)
    assert "which visitors may not meet" in judgement.warning


def test_retry_with_another_host_still_fails():
    host, growing = Host(GOOD), faulty(RedirectFault.GROWING_PATH)
    assert host.install(growing).exit_code == 124
    assert host.install(growing, "retry", check=("http://shop/",)).exit_code == 124


def test_overloaded_release_excuses_no_missing_file():
    overloaded = GOOD._replace(assets=tuple(Asset(each.path, 503, "returns 503") for each in GOOD.assets))
    assert Host(overloaded).install(page("!/static/a.css !/static/b.js")).exit_code == 124


def test_undrain_uses_the_excuses_only_after_a_failed_deploy():
    host, options = Host(PREFIXED), {"check": ("/",), "check_assets": True, "up_timeout": 1}
    host.install(DOWN)
    host.releases[OWN] = PREFIXED
    assert host.run(undrain, **options).exit_code == 0
    assert host.run(undrain, **options).exit_code == 124
    host.releases[OWN] = GOOD
    assert host.run(undrain, **options).exit_code == 0
    assert host.tags == WEB


def test_undrain_leaves_no_tag_of_a_site_without_faults():
    host = Host(GOOD)
    host.install(DOWN)
    assert host.run(undrain, hold_id="undrain", no_wait=True).exit_code == 0
    assert host.tags == WEB


@pytest.mark.parametrize("release", [LOOP, ERROR, PREFIXED])
def test_site_with_an_excused_fault_can_roll_back_and_can_replace_a_release_that_has_broken(release):
    host = Host(release)
    assert host.install(DOWN).exit_code == 124
    assert host.install(release, "rollback").exit_code == 0
    for broken in DOWN, faulty(RedirectFault.LOOP):
        host.releases[OWN] = broken
        assert host.install(release, "repair").exit_code == 0


def test_excuse_ends_once_a_release_has_mended_the_fault():
    host = Host(PREFIXED)
    assert host.install(GOOD).exit_code == 0
    assert host.tags == WEB


def test_stored_excuse_gives_way_to_a_running_release_that_does_better():
    host = Host(PREFIXED)
    host.install(PREFIXED)
    host.releases[OWN] = GOOD
    assert host.install(PREFIXED).exit_code == 124


def test_baseline_survives_a_deploy_that_is_killed():
    host = Host(page("/s/a !/s/gone"))
    killed = []
    host.at(0.5, lambda: killed.append(with_abandoned(host.tags, host.holds[0])))
    host.install(GOOD)
    host.tags, host.releases[OWN] = killed[0], page("!/s/a !/s/gone")
    assert host.install(page("!/s/a !/s/gone"), "retry").exit_code == 124
    assert host.install(page("/s/a !/s/gone"), "rollback").exit_code == 0


def test_excuse_of_one_check_does_not_apply_to_another_check():
    host = Host(ERROR)
    host.install(DOWN)
    assert host.install(ERROR, "retry", check=("/other",)).exit_code == 124


@pytest.mark.parametrize("filler", range(380, 470, 6))
def test_baseline_gives_way_to_the_hold_if_the_tags_are_full(filler):
    many = page(" ".join(["/a", *(f"!/{number}" for number in range(40))]))
    tags = WEB | {"filler": "x" * filler}
    with_check, without = Host(many, tags), Host(many, tags)
    assert (
        with_check.install(many).exit_code
        == without.install(many, check=(), check_assets=False).exit_code
        == 0
    )
    assert with_check.events == without.events


def test_tag_has_at_most_16_words():
    host = Host(many := page(" ".join(["/a", *(f"!/{number}" for number in range(40))])))
    host.install(many)
    assert len(host.tags["baseline.web"].split()) == 16


def test_hung_release_delays_its_repair_by_ten_seconds():
    host = Host(HUNG, {"svc.web": "80 81"})
    host.install(GOOD, check=("/", "/other"))
    quick = Host(DOWN, {"svc.web": "80 81"})
    quick.install(GOOD, check=("/", "/other"))
    assert host.time - quick.time == pytest.approx(10)
    assert len(host.probes) == len(quick.probes) - 3


def test_tcp_service_gets_only_the_connection_after_the_command():
    host = Host(GOOD, WEB | {"svc.db": "3306"})
    host.reports["db"] = Report(Verdict.YES, is_tcp=True)
    host.install(GOOD)
    assert [each for each in host.probes if each[1] == 3306] == [(OWN, 3306, "")]
    assert any("--check is not sent to db" in line for line in host.lines)


def test_undrain_sends_the_first_headers_that_a_load_balancer_reports():
    host, headers = VirtualHost(), (("Host", "shop"),)
    host.add_balancer("lb-2")
    host.reports[Question.SERVERS] = lambda name: Report(
        Verdict.YES, check_headers=headers * (name == "lb-2")
    )
    host.run(undrain, check=("/",))
    assert host.probes == [((OWN, 80), "/", {"Host": "shop"})]


# --- A new container


def test_good_container_sends_no_request_to_an_old_container():
    host = Host(GOOD)
    host.add_container("old", GOOD)
    assert host.admits("old")
    assert host.probes == [(OWN, 80, "/")]


@pytest.mark.parametrize(("replaced", "other"), [(PREFIXED, GOOD), (GOOD, PREFIXED)])
def test_new_container_is_compared_with_the_container_that_it_replaces(replaced, other):
    host = Host(PREFIXED)
    host.add_container("other", other)
    host.add_container("old", replaced)
    assert host.admits("old") is (replaced is PREFIXED)
    assert sum(address != OWN for address, *_ in host.probes) == 1


@pytest.mark.parametrize(("broken", "passes"), [(2, True), (3, False)])
def test_up_to_three_containers_are_tried(broken, passes):
    host = Host(PREFIXED)
    for number in range(broken):
        host.add_container(f"old-{number}", DOWN)
    host.add_container("working", PREFIXED)
    assert host.admits("old-0") is passes


def test_old_container_that_fails_for_a_moment_is_asked_again_until_it_has_a_page():
    host = Host(PREFIXED)
    host.add_container("old", DOWN)
    host.at(0.3, lambda: host.releases.update({host.others["old"].host: PREFIXED}))
    assert host.admits("old")


def test_only_a_container_in_rotation_at_its_own_address_is_compared():
    host = Host(PREFIXED)
    host.add_container("rejected", PREFIXED, hold("failed"))
    host.add_container("gone", PREFIXED, status="left")
    host.add_container("other service", PREFIXED, tags={"svc.api": "80"})
    host.add_container("third party", PREFIXED, tags={"svc.web": "10.9.9.9:80"})
    assert not host.admits()
    assert {address for address, *_ in host.probes} == {OWN}


def test_old_container_may_have_another_port_and_a_drained_instance_is_skipped():
    host = Host(PREFIXED, {"svc.web": "10.0.2.3:80 10.0.2.1:80"})
    host.releases |= {"10.0.2.1": GOOD, "10.0.2.3": PREFIXED}
    host.set_hold(hold("running", targets=["web=10.0.2.1:80"], kind="drain"))
    host.add_container("old", PREFIXED, tags={"svc.web": "81"})
    assert host.admits(services=["web=10.0.2.3:80"])


@pytest.mark.parametrize(("role", "passes"), [("web", True), ("api", False)])
def test_container_with_a_role_is_compared_with_the_same_role(role, passes):
    host = Host(PREFIXED, {"role": "web", "port": "80"})
    host.add_container("old", PREFIXED, tags={"role": role, "port": "80"})
    assert host.admits("old") is passes


@pytest.mark.parametrize(("old", "passes"), [("web=10.0.2.2:80", True), ("web=10.0.2.1:80", False)])
def test_labelled_container_is_compared_with_an_instance_of_the_same_agent(old, passes):
    host = Host(DOWN, {"svc.web": "10.0.2.3:80 10.0.2.1:80 10.0.2.2:80"})
    host.releases |= {"10.0.2.1": GOOD, "10.0.2.2": PREFIXED, "10.0.2.3": PREFIXED}
    assert host.admits(old, services=["web=10.0.2.3:80"]) is passes
    assert not host.admits(services=["web=10.0.2.3:80"])
