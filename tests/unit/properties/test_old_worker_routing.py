"""An old worker routes as the current worker would, and reroutes no request that was going to a right server.

The model evaluates the text of the generated rules against the map, as HAProxy does.
"""

import re

from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from lb.haproxy.backend.old_worker_routing import map_entries, new_cookie_rule, routing_facts, use_server_rule
from lb.haproxy.config.parser import WAIT_NAME
from lb.policy.view import Check, CheckState, ServerName, ServerView, Traffic

NAMES = "abc"
UP = ServerView(Traffic.ACTIVE)
STATES = {
    "up": UP,
    "absent": None,
    "crashed": ServerView(Traffic.DOWN, check=Check(CheckState.REFUSED)),
    "hung": ServerView(Traffic.DOWN, check=Check(CheckState.SLOW)),
    "drained": ServerView(Traffic.DRAINED),
    "disabled": ServerView(Traffic.MAINTENANCE),
    "moved": replace(UP, address="10.0.0.9:80"),
    "heavy": replace(UP, weight=3),
}
COOKIES = (None, "unknown", *NAMES.upper())
workers = st.fixed_dictionaries(dict.fromkeys(NAMES, st.just("up") | st.sampled_from(list(STATES))))


def servers_of(worker):
    present = {name: STATES[state] for name, state in worker.items() if state != "absent"}
    return {name: replace(view, cookie=name.upper()) for name, view in present.items()}


def map_of(*both):
    tables = ({ServerName("web", name): view for name, view in servers.items()} for servers in both)
    return dict(line.split() for line in map_entries(*tables))


def applies(rule, entries, cookie):
    def matches(sample, method, *values):
        if sample.startswith("var("):
            return True
        key = "web" if sample.startswith("str(") else f"{cookie}/cookie/web"
        return key in entries if method == "found" else entries.get(key) in values

    def holds(alternative):
        terms = re.findall(r"(!?)\{ (\S+) -m (.*?) \}", alternative)
        return all(matches(sample, *match.split()) != bool(negated) for negated, sample, match in terms)

    return any(map(holds, rule.partition(" if ")[2].split("||")))


def server_of(cookie, servers):
    return {name for name, each in servers.items() if each.cookie == cookie and each.is_reachable}


def balanced(servers):
    return {name for name, each in servers.items() if each.traffic.gets_requests}


def check_request(old, current, cookie, relies_on_retry):
    entries = map_of(old, current)
    is_rerouted = applies(use_server_rule("web", "ID", relies_on_retry=relies_on_retry), entries, cookie)
    gets_cookie = applies(
        new_cookie_rule("web", "ID", "ID", relies_on_retry=relies_on_retry), entries, cookie
    )
    known = {name: each.address for name, each in old.items() if each.is_reachable}
    shared = {name: each for name, each in current.items() if known.get(name) == each.address}
    right = server_of(cookie, shared) or balanced(shared)
    own_choices = server_of(cookie, old) or balanced(old)
    wrong = own_choices - right
    crashed = {name for name, each in shared.items() if each.check.state is CheckState.REFUSED}
    can_retry = relies_on_retry and len(wrong) == 1 and wrong <= crashed and bool(own_choices & right)
    would_lose_cookie = bool(known and server_of(cookie, current) - server_of(cookie, shared))

    assert is_rerouted == ((bool(wrong) and not can_retry) or would_lose_cookie)
    assert gets_cookie == (is_rerouted and not server_of(cookie, current))
    if is_rerouted:
        assert {name for key, name in entries.items() if "/slot/" in key} == (right or {WAIT_NAME})


@given(workers, workers.filter(servers_of))
@example({"a": "up", "b": "drained"}, {"a": "crashed", "b": "up"})
def test_exactly_the_requests_that_could_go_wrong_are_rerouted(old, current):
    for cookie in COOKIES:
        for relies_on_retry in False, True:
            check_request(servers_of(old), servers_of(current), cookie, relies_on_retry)


@given(workers, workers)
def test_map_changes_only_with_the_routing_facts(old, current):
    maps = {}
    for state in STATES.keys() - {"absent"}:
        servers = servers_of(current | {"a": state})
        entries = map_of(servers_of(old), servers)
        assert maps.setdefault(routing_facts(servers["a"]), entries) == entries
