"""A soak rejects a release for its 4xx only beyond doubt."""

from random import Random
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.deploy.outcome import Options
from gossip.deploy.ready import SoakFailedError
from gossip.deploy.soak import Soak
from gossip.drain.hold_query import (
    MAX_BACKENDS,
    Balancing,
    ClientErrors,
    Counters,
    Question,
    Report,
    Verdict,
    decode,
    encode,
)
from gossip.errors import ConfigError
from tests.unit.deploy.admission import admit
from tests.unit.deploy.traffic_model import Site, SoakModel, rejected_rollouts
from tests.unit.deploy.virtual_host import VirtualHost

REQUESTS, PAGES, CLIENTS = Balancing


def report(seconds, own=(0, 25), peers=(198, 7), balancing=PAGES, share=333):
    """Return the report after `seconds`. `own` and `peers` are the other responses and the 4xx in 10 s."""
    served, errors, peer_served, peer_errors = (int(count * seconds / 10) for count in (*own, *peers))
    counters = {"web": Counters(served + errors, 0, peer_served + peer_errors)}
    return Report(
        Verdict.YES, counters=counters, client_errors=(ClientErrors(errors, peer_errors, share, balancing),)
    )


def soak_for(seconds, *traffic):
    soak = Soak()
    for poll in range(2 * seconds + 1):
        soak.add({"lb": report(poll / 2, *traffic)})
    return soak


CASES = {
    "wrong host name": ("rejects", (0, 25), (198, 7), PAGES),
    "on a large, busy site": ("rejects", (0, 25), (5000, 7), PAGES, 33),
    "on a large, quiet site": ("warns", (0, 5), (500, 7), PAGES, 33),
    "with more traffic than its only peer": ("rejects", (0, 150), (100, 0), PAGES, 500),
    "with most of the weight": ("rejects", (0, 90), (10, 0), PAGES, 900),
    "with rare visitors": ("warns", (0, 2), (100, 0), PAGES),
    "with some successes": ("warns", (3, 25), (198, 7), PAGES),
    "without a cookie": ("warns", (46, 30), (145, 9), REQUESTS),
    "without a cookie or files": ("rejects", (0, 30), (60, 0), REQUESTS),
    "with sticky clients": ("warns", (0, 36), (233, 6), CLIENTS),
    "without peers": ("warns", (0, 25), (0, 0), PAGES, 1000),
    "on all servers": ("warns", (0, 25), (0, 50), PAGES),
    "renamed files": ("warns", (2, 57), (535, 29), REQUESTS),
    "renamed files and one visitor": ("warns", (0, 10), (20, 0), REQUESTS),
    "scanner": ("passes", (105, 362), (222, 718), PAGES),
    "scanner and polling tabs on the peers": ("warns", (0, 25), (198, 50), PAGES),
    "pinned scanner": ("warns", (22, 1049), (61, 8), PAGES),
    "a missing icon": ("passes", (100, 20), (200, 0), PAGES),
    "a few requests": ("passes", (0, 0.5), (20, 0), PAGES),
}


@pytest.mark.parametrize("case", CASES)
def test_longest_soak_judges_each_kind_of_traffic(case):
    expected, *traffic = CASES[case]
    soak = soak_for(70, *traffic)
    assert bool(soak.rejection()) is (expected == "rejects")
    assert any("4xx" in each for each in soak.warnings()) is (expected != "passes")


def test_only_suspect_4xx_extend_a_soak():
    host = VirtualHost()
    host.reports[Question.USE] = lambda _: report(host.time, (70, 70))
    admit(host, soak=10)
    assert host.time < 12
    assert any(line.startswith("soak: ") and "in web were 4xx, against" in line for line in host.lines)
    host.reports[Question.USE] = lambda _: report(host.time)
    with pytest.raises(SoakFailedError, match="were 4xx"):
        admit(host, soak=10)


def test_older_or_restarted_load_balancer_changes_no_count():
    soak = soak_for(10)
    for seconds in (5, 1):
        soak.add({"lb": report(seconds), "old": replace(report(100 - seconds), client_errors=())})
    assert soak.summary()[1:] == ["25 of 25 responses in web were 4xx, against 7 of 205 on the other servers"]


@given(st.integers(1, MAX_BACKENDS), st.integers(1, 63), st.integers(0, 10**6))
def test_4xx_displace_nothing_from_a_long_report(backends, name_length, count):
    counters = {f"{number:0{name_length}}": Counters(count, 0, count) for number in range(backends)}
    plain = Report(Verdict.YES, "a reason", counters=counters, gone_balancers=("lb-2",))
    full = replace(plain, client_errors=(ClientErrors(count, count, 333, PAGES),) * backends)
    assert replace(decode(encode(full), Report), client_errors=()) == decode(encode(plain), Report)


def test_assets_need_a_page():
    with pytest.raises(ConfigError, match="add --check PATH"):
        Options(id="1", check_assets=True)


@pytest.mark.parametrize(("hosts", "pages"), [(2, 2), (3, 2), (10, 10), (30, 60)])
def test_modelled_release_that_rejects_pages_stops_at_the_first_host(hosts, pages):
    assert SoakModel(Site(hosts, PAGES, pages, files=4, rejects_pages=True), 0, Random(0)).rejects()


@pytest.mark.soak
@pytest.mark.timeout(600)
@pytest.mark.parametrize("scanner", ["none", "free", "pinned"])
@pytest.mark.parametrize("pages", [0.1, 0.5, 3])
@pytest.mark.parametrize("balancing", Balancing, ids=lambda each: each.name)
@pytest.mark.parametrize("hosts", [3, 10, 30])
def test_less_than_a_hundredth_of_the_good_rollouts_is_rejected(hosts, balancing, pages, scanner):
    runs = 3030 // hosts
    assert rejected_rollouts(hosts, balancing, pages, scanner, runs) < runs / 100


@pytest.mark.parametrize(("own", "is_extended"), [((3, 25), True), ((0, 4), False), ((0, 1000), False)])
def test_soak_is_not_extended_for_a_few_4xx_or_for_a_pinned_scanner(own, is_extended):
    assert soak_for(10, own, (198, 0)).has_suspect_client_errors() is is_extended


class Poll(NamedTuple):
    """The new responses that one poll sees. At the default share, the release has one peer."""

    served: int = 0
    errors: int = 0
    peer_served: int = 0
    peer_errors: int = 0
    share: int = 500


def soak_after(polls, balancing=PAGES):
    soak, totals = Soak(), (0, 0, 0, 0)
    for poll in (Poll(), *polls):
        totals = [total + step for total, step in zip(totals, poll[:4], strict=True)]
        soak.add({"lb": report(10, totals[:2], totals[2:], balancing, poll.share)})
    return soak


@pytest.mark.parametrize(
    ("suspect", "harmless"),
    [
        pytest.param(Poll(0, 5, 20), Poll(0, 4, 20), id="five 4xx"),
        pytest.param(Poll(0, 7, 20, 2), Poll(0, 6, 20, 2), id="more than three times the peer's 4xx"),
        pytest.param(Poll(0, 7, 80, 8, 200), Poll(0, 6, 80, 8, 200), id="or of one of four peers"),
        pytest.param(Poll(2, 8, 20), Poll(3, 8, 20), id="80% of the responses"),
        pytest.param(Poll(0, 10, 5), Poll(0, 11, 5), id="at most twice the peer's traffic"),
    ],
)
def test_each_limit_for_extending_a_soak(suspect, harmless):
    assert soak_after([suspect]).has_suspect_client_errors()
    assert not soak_after([harmless]).has_suspect_client_errors()


@pytest.mark.parametrize(("polls_with_4xx", "is_suspect"), [(4, True), (3, False)])
def test_without_a_cookie_four_of_five_polls_must_see_4xx(polls_with_4xx, is_suspect):
    soak = soak_after([Poll(0, 2, 2)] * polls_with_4xx, REQUESTS)  # the first poll only reads the counters
    assert soak.has_suspect_client_errors() is is_suspect


FAILING, SERVING, ONLY_PEER = Poll(0, 1, 1), Poll(1, 0, 1), Poll(0, 0, 1)


@pytest.mark.parametrize(
    ("rejected", "accepted"),
    [
        pytest.param([FAILING] * 20, [FAILING] * 19, id="ten page loads"),
        pytest.param([FAILING] * 15 + [ONLY_PEER] * 9, [FAILING] * 14 + [ONLY_PEER] * 9, id="15 polls"),
        pytest.param([FAILING] * 19 + [SERVING], [FAILING] * 18 + [SERVING] * 2, id="95% of the responses"),
    ],
)
def test_each_limit_for_rejecting_a_release(rejected, accepted):
    assert soak_after(rejected).rejection()
    assert not soak_after(accepted).rejection()


@pytest.mark.parametrize(
    "poll", [Poll(0, 1, 0), Poll(0, 1, 1, share=1000)], ids=["idle peer", "peer out of rotation"]
)
def test_only_the_traffic_of_a_peer_in_rotation_shows_that_pages_are_loaded(poll):
    soak = soak_after([Poll(0, 0, 40), *[poll] * 30])
    assert soak.has_suspect_client_errors()
    assert not soak.rejection()


@pytest.mark.parametrize(
    ("served", "errors", "warns"), [(0, 5, True), (0, 4, False), (300, 100, True), (301, 100, False)]
)
def test_warning_needs_five_4xx_and_a_quarter_of_the_responses(served, errors, warns):
    warnings = soak_after([Poll(served, errors, 1000)], CLIENTS).warnings()
    assert any("4xx" in each for each in warnings) is warns


def test_soak_is_not_extended_once_no_load_balancer_uses_the_server():
    host = VirtualHost()
    host.reports[Question.USE] = lambda _: report(host.time)
    host.at(9, reports={Question.USE: Report(Verdict.NOT_MINE)})
    admit(host, soak=10)
    assert host.time < 12
