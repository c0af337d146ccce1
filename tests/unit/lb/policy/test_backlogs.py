"""The limits of the rules about slow and failing servers, with exact counts at each poll."""

import pytest
from msgspec.structs import replace

from gossip.drain.comparison import Attempts
from lb.policy.traffic.inputs import BackendRules, Eject
from lb.policy.traffic.report import Kept
from lb.policy.view import AttemptCounters, ServerName, Traffic
from tests.unit.lb.policy.judged_site import POLLS_PER_SECOND, Site


class CountedSite(Site):
    """Has no traffic but that of `poll`."""

    def _exchange(self):
        pass

    @property
    def backlogs(self):
        return {name.server: waiting for name, waiting in self.judge.report.backlogs.items()}

    def change(self, server, **changes):
        self.show(server, self.views[ServerName("web", server)], **changes)

    def poll(self, seconds, **counts):
        """Poll after `seconds`. A server's counts are its waiting requests, new responses and new errors."""
        for server, each in ({"b": (0, 100)} | counts).items():
            self._count(ServerName("web", server), *each)
        self.rig.now += seconds - 1 / POLLS_PER_SECOND
        return self.run(1 / POLLS_PER_SECOND)

    def _count(self, name, waiting, responses, errors=0):
        view = self.views[name]
        responses, errors = view.responses + responses, view.errors + errors
        attempts = AttemptCounters(responses + waiting)
        self.views[name] = replace(
            view, requests=waiting, responses=responses, errors=errors, attempts=attempts
        )

    def pile_up(self, *waiting, every=5, **peers):
        """Let the server a send one response per poll, and return whether it has a backlog."""
        for each in waiting:
            self.poll(every, a=(each, 1), **peers)
        return "a" in self.backlogs


@pytest.mark.parametrize(
    ("waiting", "is_backlog"),
    [
        pytest.param((3, 6, 11), True, id="8 more requests"),
        pytest.param((3, 6, 10), False, id="7 more requests"),
        pytest.param((3, 2, 6, 10), False, id="2 requests begin no pile"),
        pytest.param((3, 6, 2, 11), False, id="the pile has ended in between"),
        pytest.param((3, 12, 15), True, id="a quarter more since a response"),
        pytest.param((3, 12, 14), False, id="less than a quarter more"),
    ],
)
def test_pile_must_keep_growing(waiting, is_backlog):
    assert CountedSite(2).pile_up(*waiting) is is_backlog


def test_pile_that_has_ended_between_two_distant_polls_is_forgotten():
    site = CountedSite(2)
    site.pile_up(3, 6)
    site.poll(25, a=(0, 6))
    assert not site.pile_up(11)


def test_time_in_which_a_pile_has_not_grown_does_not_count():
    site = CountedSite(2)
    site.pile_up(3, 3, every=10)
    assert not site.pile_up(6, 11, every=1)


def test_long_polls_from_before_the_pile_do_not_make_it_larger():
    site = CountedSite(2)
    for seconds, waiting, responses in (1, 100, 1), (2, 110, 10), (3, 140, 90):
        site.poll(seconds, a=(waiting, responses))
    assert site.backlogs == {}


@pytest.mark.parametrize(
    ("own_weight", "peer_weight", "peer_waiting", "first", "is_backlog"),
    [
        (1, 1, 1, 5, True),
        (1, 1, 1, 4, False),
        (10, 1, 1, 5, False),
        (1, 10, 10, 5, True),
        (1, 0, 1, 5, True),
    ],
)
def test_pile_begins_above_four_times_the_peers_requests_per_weight(
    own_weight, peer_weight, peer_waiting, first, is_backlog
):
    site = CountedSite(2)
    site.change("a", weight=own_weight)
    site.change("b", weight=peer_weight)
    assert site.pile_up(first, first + 3, first + 8, b=(peer_waiting, 100)) is is_backlog


@pytest.mark.parametrize(("responses", "is_backlog"), [(7, False), (8, True)])
def test_peers_must_have_served_8_requests_meanwhile(responses, is_backlog):
    site = CountedSite(2)
    site.pile_up(3, 6, b=(0, 0))
    assert site.pile_up(11, b=(0, responses)) is is_backlog


def test_server_that_an_operator_has_drained_has_no_backlog():
    site = CountedSite(2)
    site.change("a", traffic=Traffic.DRAINED)
    assert not site.pile_up(3, 6, 11)


@pytest.mark.parametrize("eject", Eject)
def test_backlog_shows_the_current_requests_of_a_kept_or_ejected_server(eject):
    site = CountedSite(2)
    site.rules = {"web": BackendRules(eject=eject)}
    site.pile_up(3, 6, 12, 11)
    assert (site.backlogs, bool(site.ejected)) == ({"a": 11}, eject is Eject.FAILING)


def test_evidence_counts_the_growth_as_failed_and_the_responses_as_good():
    site = CountedSite(2)
    site.pile_up(3, 6, 11)
    assert [event.evidence.own for event in site.actions.events] == [Attempts(10, 8)]


@pytest.mark.parametrize(("seconds", "waiting", "ejected"), [(11, 2, ""), (59, 3, "a"), (61, 3, "")])
def test_slow_server_returns_with_a_quarter_of_its_backlog_or_after_a_minute(seconds, waiting, ejected):
    site = CountedSite(2)
    assert site.pile_up(3, 6, 11)
    assert site.poll(seconds, a=(waiting, 11 - waiting)) == ejected


def test_smaller_backlog_ejects_a_server_that_has_just_returned():
    site = CountedSite(2)
    assert not site.pile_up(3, 6, 11, every=1)
    assert site.pile_up(12)
    assert site.poll(11, a=(0, 12)) == ""
    assert site.pile_up(3, 6, 11, every=1)


def test_server_that_is_ejected_for_errors_has_no_backlog_to_work_off():
    site = CountedSite(2)
    site.poll(1, a=(31, 50, 50))
    assert (site.poll(1, a=(31, 50, 50)), site.backlogs) == ("a", {})
    assert site.poll(11, a=(30, 1)) == ""


def test_failing_canary_is_ejected_although_most_of_the_weight_is_behind():
    site = CountedSite(3)
    site.change("a", weight=20)
    site.pile_up(3)
    site.pile_up(6, 11, c=(0, 50, 50))
    assert (site.ejected, site.kept) == ("c", {"a": Kept.NEEDED})


@pytest.mark.parametrize(
    ("earlier", "burst"), [((1, 0), (30, 0)), ((0, 4, 4), (0, 30, 30))], ids=["silence", "errors"]
)
def test_trouble_that_has_ended_does_not_make_a_later_burst_look_long(earlier, burst):
    site = CountedSite(2)
    site.poll(1, a=earlier)
    site.poll(30, a=(0, 1000))
    assert site.poll(1, a=burst) == ""
