"""An old worker routes as the current worker would, and reroutes no request that was going to a right server.

Each case is one request, an old worker and the current worker. Two answers must agree:

- `rule_applies` is what HAProxy would do. It evaluates the text of a generated rule against the map.
- `must_reroute` is the specification. It looks only at the two workers' servers.

The servers are "a", "b" and "c". A server's cookie is its name in upper case.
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
    """Return the views of a worker, which is given as a key of `STATES` for each server."""
    present = {name: STATES[state] for name, state in worker.items() if state != "absent"}
    return {name: replace(view, cookie=name.upper()) for name, view in present.items()}


def map_of(old, current):
    """Return the old worker's map as a dict."""
    tables = ({ServerName("web", name): view for name, view in each.items()} for each in (old, current))
    return dict(line.split() for line in map_entries(*tables))


def term_matches(sample, test, entries, cookie):
    """Evaluate one term ``{ SAMPLE -m TEST }`` of a rule in an old worker."""
    if sample.startswith("var("):
        return True  # the variable that marks an old worker
    key = "web" if sample.startswith("str(") else f"{cookie}/cookie/web"
    method, *values = test.split()
    assert method == "str"
    return entries.get(key) in values


def rule_applies(rule, entries, cookie):
    """Evaluate a condition: ``||`` separates alternatives, whose terms must all hold. ``!`` negates."""
    _action, condition = rule.split(" if ")
    for alternative in condition.split("||"):
        terms = re.findall(r"(!?)\{ (\S+) -m (.*?) \}", alternative)
        results = [
            term_matches(sample, test, entries, cookie) != (sign == "!") for sign, sample, test in terms
        ]
        if all(results):
            return True
    return False


def named_by(cookie, servers):
    """Return the reachable server that has `cookie`, as a set with at most one name."""
    return {name for name, each in servers.items() if each.cookie == cookie and each.is_reachable}


def candidates(cookie, servers):
    """Return the servers to which a worker with `servers` may send a request with `cookie`."""
    in_rotation = {name for name, each in servers.items() if each.traffic.gets_requests}
    return named_by(cookie, servers) or in_rotation


def shared_servers(old, current):
    """Return the current worker's view of those servers that the old worker can reach at the same address."""
    addresses = {name: each.address for name, each in old.items() if each.is_reachable}
    return {name: each for name, each in current.items() if addresses.get(name) == each.address}


def must_reroute(old, current, cookie, relies_on_retry):
    """Return whether the old worker must not balance the request by itself."""
    if not any(each.is_reachable for each in old.values()):
        return False  # it has no server to choose
    shared = shared_servers(old, current)
    if named_by(cookie, current) and not named_by(cookie, shared):
        return True  # it would overwrite a cookie that is valid in the current worker
    own_choices, right_choices = candidates(cookie, old), candidates(cookie, shared)
    wrong_choices = own_choices - right_choices
    crashed = {name for name, each in shared.items() if each.check.state is CheckState.REFUSED}
    is_one_crash = len(wrong_choices) == 1 and wrong_choices <= crashed
    if relies_on_retry and is_one_crash and own_choices & right_choices:
        return False  # HAProxy's retry finds a right server
    return bool(wrong_choices)


def check_request(old, current, cookie, relies_on_retry):
    entries = map_of(old, current)
    routing_rule = use_server_rule("web", "ID", relies_on_retry=relies_on_retry)
    is_rerouted = rule_applies(routing_rule, entries, cookie)
    assert is_rerouted == must_reroute(old, current, cookie, relies_on_retry)

    cookie_rule = new_cookie_rule("web", "ID", "ID", relies_on_retry=relies_on_retry)
    needs_new_cookie = is_rerouted and not named_by(cookie, current)
    assert rule_applies(cookie_rule, entries, cookie) == needs_new_cookie

    if is_rerouted:
        slot_servers = {name for key, name in entries.items() if "/slot/" in key}
        right_choices = candidates(cookie, shared_servers(old, current))
        assert slot_servers == (right_choices or {WAIT_NAME})  # the listener leads to the current worker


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
