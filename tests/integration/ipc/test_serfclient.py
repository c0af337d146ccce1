"""Runs the unmodified Python client `serfclient` against this agent, and compares with a real Serf agent.

No other Python client could be tested, because none works even against Serf 0.9.4. `serf-python` needs Python
2. `aioserf` and `asyncserf` need a version of anyio that is no longer available. `trio-serf` fails on current
Trio, and `serf-client2` cannot be installed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from serfclient.client import SerfClient
from serfclient.connection import SerfConnectionError

from tests.support.agents import OURS, SERF, Agent, agents
from tests.support.waiting import eventually

TIMEOUT = 20.0
SERFS_SECTIONS = ("agent", "event_handlers", "runtime", "serf", "tags")
Call = Callable[[SerfClient], Any]


@pytest.fixture
def client() -> Iterator[Callable[..., SerfClient]]:
    """Yield a function that connects clients, and close those clients after the test."""
    opened: list[SerfClient] = []

    def connect(agent: Agent, **options: Any) -> SerfClient:
        opened.append(SerfClient(agent.host, 7373, timeout=10, **options))
        return opened[-1]

    yield connect
    for each in opened:
        each.close()


@pytest.fixture(scope="module")
def twins(tmp_path_factory):
    """A gossip agent and a Serf agent with the same name and tags, which do not know each other."""
    with agents(tmp_path_factory.mktemp("twins")) as started:
        yield [
            started.start(program, "c1", "-tag=role=web", log_name=program[-1]) for program in (OURS, SERF)
        ]


def test_members_come_with_all_their_fields(cluster, client):
    ours = cluster.start(OURS, "c1", "-tag=role=web")
    (member,) = client(ours).members().body["Members"]
    assert member["Name"] == "c1"
    assert member["Status"] == "alive"
    assert member["Tags"] == {"role": "web"}
    assert member["Addr"][-4:] == bytes(map(int, ours.host.split(".")))


@pytest.mark.serf
@pytest.mark.parametrize(
    "call",
    [
        lambda c: c.members(),
        lambda c: c.members(name="c.*"),
        lambda c: c.members(name="nobody"),
        lambda c: c.members(status="alive", tags={"role": "w.b"}),
        lambda c: c.members(tags={"role": "db"}),
        lambda c: c.event("deploy"),
        lambda c: c.stats(),
    ],
    ids=lambda _: "",
)
def test_every_command_responds_like_serf(twins, client, call: Call):
    """The two agents differ only in their address, so all other parts of the responses must be equal."""
    ours, serfs = (_normalized(call(client(agent))) for agent in twins)
    assert ours == serfs


def _normalized(result: Any) -> tuple[Any, Any]:
    """Return a response without the parts that may differ: addresses, machine details and extra stats."""
    body = result.body
    if isinstance(body, dict) and "runtime" in body:
        body = {section: sorted(body[section]) for section in SERFS_SECTIONS}
    if isinstance(body, dict) and body.get("Members"):
        body = {**body, "Members": [member | {"Addr": "ADDR"} for member in body["Members"]]}
    return result.head, body


def test_join_returns_the_number_of_agents_contacted(cluster, client):
    first, second = (cluster.start(OURS, name) for name in ("c1", "c2"))
    assert client(first).join([second.host]).body == {"Num": 1}
    eventually(lambda: len(first.members()) == 2, TIMEOUT, "both members")


def test_a_stream_delivers_user_events_and_member_events(cluster, client):
    first = cluster.start(OURS, "c1")
    second = cluster.start(OURS, "c2", f"-join={first.host}")
    eventually(lambda: len(first.members()) == 2, TIMEOUT, "both members")
    events: Iterator[Any] = client(first).stream(["member-leave", "user:deploy"]).body
    client(second).event("ignored", "x")
    client(second).event("deploy", "v2", coalesce=False)
    event = next(events).body
    assert (event["Event"], event["Name"], event["Payload"]) == ("user", "deploy", b"v2")
    assert event["Coalesce"] is False
    assert second.run("leave").returncode == 0
    gone = next(events).body
    assert (gone["Event"], gone["Members"][0]["Name"]) == ("member-leave", "c2")
    assert gone["Members"][0]["Status"] == "left"


def test_a_stream_of_several_filters_is_rejected_if_one_is_wrong(cluster, client):
    result = client(cluster.start(OURS, "c1")).stream(["member-join", "nonsense"])
    assert result.head["Error"] == "Invalid event filter"


def test_authentication_is_required_and_the_right_token_is_accepted(cluster, client):
    agent = cluster.start(OURS, "c1", "-rpc-auth=sekrit", reply=_accepts_connections)
    assert client(agent, rpc_auth="sekrit").members().head["Error"] == ""
    assert client(agent).event("deploy").head["Error"] == "Authentication required"
    wrong = client(agent, rpc_auth="wrong")
    assert wrong.event("deploy").head["Error"] == "Authentication required"


def _accepts_connections(agent: Agent) -> bool:
    try:
        SerfClient(agent.host, 7373, timeout=10).close()
    except SerfConnectionError:
        return False
    return True
