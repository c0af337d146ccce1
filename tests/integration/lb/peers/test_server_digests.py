"""Drift detection between load balancers, on virtual time."""

from hypothesis import given
from hypothesis import strategies as st

from lb.haproxy.config.parsed_config import parse_config
from lb.peers.drift_digests import (
    MAX_SEND_DELAY,
    RECHECK_INTERVAL,
    RESEND_INTERVAL,
    SEND_DELAY,
    ListDigests,
    ServerDigests,
    list_digests,
)

GRACE_PERIOD = 40.0
OLD, NEW = b"old", b"new"


def one_that_runs(digest: bytes, now: float = 0.0) -> ServerDigests:
    digests = ServerDigests(GRACE_PERIOD)
    digests.set_local(digest, now)
    return digests


def digests_of(content: bytes, backends: list[str]) -> ListDigests:
    return list_digests(parse_config(content), backends)


GENERATED = b"""
backend web
    server web-1 10.0.0.1:80 id 1 weight 100 check
    server web-2 10.0.0.2:80 id 2 weight 100 check
"""
USER_MANAGED = b"""
backend nodes
    balance first
    server b 10.0.0.2:80
    server a 10.0.0.1:80
backend other
    server c 10.0.0.3:80
"""


def test_lists_match_whatever_the_servers_names_order_and_options():
    assert digests_of(GENERATED, ["web"]).matches(digests_of(USER_MANAGED, ["nodes"]))
    for changed in (
        GENERATED.replace(b"0.1:80", b"0.1:81"),
        GENERATED.replace(b"100 check", b"50"),
        b"backend web\n",
    ):
        assert not digests_of(changed, ["web"]).matches(digests_of(GENERATED, ["web"]))


@given(st.permutations(["nodes", "other", "empty"]))
def test_lists_match_whatever_the_order_of_the_backends(backends):
    assert digests_of(USER_MANAGED, backends).matches(digests_of(USER_MANAGED, ["nodes", "other"]))


def test_released_versions_compute_the_same_digest_by_position():
    assert digests_of(USER_MANAGED, ["other", "empty", "nodes"]).by_position.hex() == "f1995cf84aeef107"


def test_a_server_in_another_backend_does_not_match():
    a, b = b"backend a\n server s 10.0.0.1:80\nbackend b\n", b"backend a\nbackend b\n server s 10.0.0.1:80\n"
    assert not digests_of(a, ["a", "b"]).matches(digests_of(b, ["a", "b"]))


def test_digest_is_sent_after_changes_settle_or_after_the_maximum_delay():
    digests = ServerDigests(GRACE_PERIOD)
    assert digests.next_query == float("inf")
    digests.set_local(OLD, 100.0)
    assert digests.next_query == 100.0 + SEND_DELAY
    for count in range(10):
        digests.set_local(b"%d" % count, 102.0 + 4 * count)
    assert digests.next_query == 100.0 + MAX_SEND_DELAY
    digests.mark_queried(120.0)
    assert digests.next_query == 120.0 + RESEND_INTERVAL


def test_balancer_that_makes_the_same_change_a_little_later_has_not_drifted():
    digests = one_that_runs(OLD)
    digests.set_peer("lb-2", OLD, 1.0)
    digests.set_local(NEW, 1000.0)
    digests.mark_queried(1000.0 + SEND_DELAY)
    digests.set_peer("lb-2", OLD, 1000.0 + SEND_DELAY)
    assert not digests.drifted
    digests.set_peer("lb-2", NEW, 1010.0)
    assert not digests.drifted


def test_difference_counts_as_drift_only_after_a_recheck():
    digests = one_that_runs(NEW)
    digests.mark_queried(SEND_DELAY)
    digests.set_peer("lb-2", OLD, SEND_DELAY)
    assert digests.next_query == SEND_DELAY + GRACE_PERIOD
    assert not digests.drifted
    digests.mark_queried(SEND_DELAY + GRACE_PERIOD)
    assert digests.next_query == SEND_DELAY + GRACE_PERIOD + RECHECK_INTERVAL  # no response arrives
    digests.set_peer("lb-2", OLD, SEND_DELAY + GRACE_PERIOD)
    assert digests.drifted == {"lb-2": SEND_DELAY}
    assert digests.next_query == SEND_DELAY + GRACE_PERIOD + RESEND_INTERVAL
    digests.retain(["lb-3"])
    assert not digests.drifted


def test_stuck_balancer_has_drifted_however_often_local_servers_change():
    digests = one_that_runs(b"0")
    digests.set_peer("frozen", b"0", 0.0)
    digests.set_peer("well", b"0", 0.0)
    for count in range(1, 10):
        now = 10.0 * count
        digests.set_local(b"%d" % count, now)
        digests.set_peer("frozen", b"0", now + 5)
        digests.set_peer("well", b"%d" % (count - 1), now + 5)  # always late by one change
    assert digests.drifted == {"frozen": 10.0}


@given(
    st.lists(
        st.tuples(
            st.sampled_from(["run", "hear", "ask"]),
            st.sampled_from([b"a", b"b", b"c"]),
            st.floats(0.0, 60.0),
        ),
        max_size=30,
    )
)
def test_drift_is_reported_correctly_after_the_next_query_whatever_came_before(steps):
    now, digests = 0.0, ServerDigests(GRACE_PERIOD)
    digests.set_local(b"a", now)
    theirs = b"a"
    for what, digest, seconds in steps:
        now += seconds
        if what == "run":
            digests.set_local(digest, now)
        elif what == "hear":
            theirs = digest
            digests.set_peer("lb-2", digest, now)
        else:
            digests.mark_queried(now)
    for _ in range(4):  # from now on nothing changes, and the peer responds
        now = max(now, digests.next_query)
        digests.mark_queried(now)
        digests.set_peer("lb-2", theirs, now)
    assert bool(digests.drifted) == (theirs != digests.ours)
