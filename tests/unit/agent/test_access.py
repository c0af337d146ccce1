"""The table of who may use each RPC command and HTTP route."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.access import REQUIRED, Access, command_access, route_access
from gossip.drain.health_query import FACTS, HEALTH, HOST_HEALTH
from gossip.drain.protocol import TAG
from gossip.ipc.protocol import Command
from gossip.ipc.query_bodies import SendQuery
from gossip.system.private_networks import is_private

BALANCERS = {TAG: ".+"}


def test_every_command_is_listed():
    assert set(Command) <= set(REQUIRED)


def test_unlisted_command_needs_the_highest_level():
    assert command_access("new-command", None) is Access.KEYS


@pytest.mark.parametrize(
    ("method", "path", "level"),
    [
        ("GET", "/healthz", Access.PROBE),
        ("HEAD", "/readyz", Access.PROBE),
        ("GET", "/v1/members/web-1", Access.READ),
        ("POST", "/v1/members", Access.KEYS),
        ("GET", "/new", Access.KEYS),
    ],
)
def test_route_needs_its_listed_level_or_else_the_highest(method, path, level):
    assert route_access(method, path) is level


@pytest.mark.parametrize(
    ("query", "level"),
    [
        (SendQuery("_serf_ping"), Access.READ),
        (SendQuery(HEALTH, tags=BALANCERS), Access.READ),
        (SendQuery(HOST_HEALTH, FACTS, ("lb-1",), BALANCERS), Access.READ),
        (SendQuery(HEALTH), Access.CHANGE),
        (SendQuery(HEALTH, tags={TAG: ".*"}), Access.CHANGE),
        (SendQuery("restart", tags=BALANCERS), Access.CHANGE),
    ],
)
def test_only_pings_and_status_queries_to_load_balancers_are_open(query, level):
    assert command_access(Command.QUERY, query) is level


@given(st.sampled_from(["_serf_ping", HEALTH, HOST_HEALTH]), st.binary(min_size=1).filter(FACTS.__ne__))
def test_no_open_query_carries_the_senders_text(name, payload):
    assert command_access(Command.QUERY, SendQuery(name, payload, tags=BALANCERS)) is Access.CHANGE


@pytest.mark.parametrize(
    "host",
    [
        *("127.0.0.2", "10.255.0.1", "172.31.255.255", "192.168.0.1", "100.64.0.0", "100.127.255.255"),
        *("169.254.1.1", "::1", "fd00::1", "fe80::1%eth0", "::ffff:10.0.0.1"),
    ],
)
def test_private_address(host):
    assert is_private(host)


@pytest.mark.parametrize(
    "host", ["172.32.0.0", "100.128.0.0", "192.0.2.1", "198.18.0.1", "2001:db8::1", "::ffff:203.0.113.7"]
)
def test_public_address(host):
    assert not is_private(host)
