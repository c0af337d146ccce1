"""What ``gossip status``, ``doctor`` and ``reachability`` make of a scripted agent's responses."""

import json

import pytest

from gossip.cli.main import run
from gossip.drain.health_query import FACTS, HOST_HEALTH, HealthLine, Severity, encode_facts, encode_health
from gossip.drain.protocol import TAG, VERSION
from gossip.ipc.bodies import MemberList, Stats
from gossip.ipc.doctor_bodies import Diagnosis, Notes
from gossip.ipc.overview_bodies import MemberOverview, Overview
from gossip.ipc.protocol import encode_record, encode_response
from gossip.ipc.query_bodies import QueryRecord
from gossip.serf.tags import SERVICE
from tests.integration.cli.commands_harness import member
from tests.integration.ipc.scripted_agent import scripted_agent

BALANCER = MemberOverview("lb", "127.0.0.1:7946", "alive", 0, None, None, {TAG: VERSION})
OTHER_BALANCER = MemberOverview("lb-2", "127.0.0.3:7946", "alive", 0, None, None, {TAG: VERSION})
SERVER = HealthLine(Severity.OK, "shop")


class Agent:
    """An agent with one note. The `acks` and the responses of the `balancers` arrive for every query."""

    def __init__(self, capsys):
        self.balancers, self.acks, self.queries = (BALANCER,), ["lb"], []
        self.note, self.facts = "a cause", ["9 responses/s"]
        self.tags, self.servers = {}, {"lb": [SERVER]}
        self._capsys = capsys

    def output(self, *words, code=0):
        with scripted_agent(self._respond) as address:
            assert run([*words, f"--rpc-addr={address}"]) == code
        return self._capsys.readouterr().out

    def _respond(self, request):
        itself = MemberOverview("web", "127.0.0.2:7946", "alive", 0, None, None, self.tags)
        bodies = {
            "overview": Overview("web", members=(*self.balancers, itself)),
            "doctor": Diagnosis("web", 1, 1),
            "notes": Notes((self.note,)),
            "stats": Stats({}),
            "members": MemberList(tuple(member(name, {}) for name in ("lb", "web", "db"))),
        }
        response = encode_response(request, body=bodies.get(request.command))
        if request.command == "query":
            response += b"".join(encode_record(request.seq, each) for each in self._records(request.body))
        return response

    def _records(self, query):
        self.queries.append(query)
        payloads = {each.name: encode_health([HealthLine(Severity.OK, "shop")]) for each in self.balancers}
        if query.payload == FACTS:
            payloads = dict.fromkeys(payloads, encode_facts(self.facts, "4xx rose"))
        elif query.name == HOST_HEALTH:
            payloads = {name: encode_health(lines) for name, lines in self.servers.items()}
        yield from (QueryRecord("ack", name) for name in self.acks)
        yield from (QueryRecord("response", name, payload) for name, payload in payloads.items())
        yield QueryRecord("done")


@pytest.fixture
def agent(capsys):
    return Agent(capsys)


def test_status_shows_the_notes_and_the_recent_traffic(agent):
    text = agent.output("status")
    assert text.startswith(
        "OK: shop, but 4xx rose\naccording to lb\nnote: a cause\n\nrecent traffic\n  9 responses/s\n"
    )


def test_status_names_the_services_of_a_host_that_has_no_server(agent):
    agent.tags, agent.servers = {f"{SERVICE}shpo": "8001"}, {"lb": []}
    assert agent.output("status").endswith(
        "this host (web)\n"
        "  shpo: no load balancer has a server for this service; 'gossip-lb status' says why\n"
    )
    assert json.loads(agent.output("status", "--format=json"))["servers"] == []


@pytest.mark.parametrize(
    "servers",
    [{"lb": []}, {"lb": [], "lb-2": [SERVER]}, {"lb": [SERVER], "lb-2": []}],
    ids=["a response is lost", "the other load balancer has it", "the reporting load balancer has it"],
)
def test_status_calls_no_server_missing_without_proof(agent, servers):
    agent.balancers = BALANCER, OTHER_BALANCER
    agent.tags, agent.servers = {f"{SERVICE}shop": "8001"}, servers
    assert "no load balancer" not in agent.output("status")


def test_status_calls_no_server_missing_while_a_load_balancer_has_failed(agent):
    agent.balancers = (
        BALANCER,
        MemberOverview("lb-2", "127.0.0.3:7946", "failed", 0, None, None, {TAG: VERSION}),
    )
    agent.tags, agent.servers = {f"{SERVICE}shop": "8001"}, {"lb": []}
    assert "no load balancer" not in agent.output("status")


def test_status_has_no_section_for_a_host_without_services(agent):
    agent.servers = {"lb": []}
    assert "this host" not in agent.output("status")


def test_status_counts_the_backends_whose_traffic_it_omits(agent):
    agent.facts = [f"b{number}: no recent responses" for number in range(64)]
    *shown, last = json.loads(agent.output("status", "--format=json"))["facts"]
    assert shown == agent.facts[: len(shown)]
    assert last == f"{64 - len(shown)} more; run 'gossip-lb status' on the load balancer"
    assert f"  {shown[-1]}\n  {last}\n" in agent.output("status")


def test_note_does_not_repeat_the_first_line(agent):
    agent.note = "at lb, 4xx rose; a remedy"
    assert agent.output("status").startswith(
        "OK: shop, but 4xx rose\naccording to lb\nnote: at lb, a remedy\n"
    )


def test_status_waits_3_seconds_for_the_traffic_of_only_the_reporting_balancer(agent):
    agent.output("status")
    (query,) = [each for each in agent.queries if each.payload == FACTS]
    assert (query.nodes, query.timeout_ns, query.wants_acks) == (("lb",), 3 * 10**9, False)


def test_status_sends_no_query_without_a_load_balancer(agent):
    agent.balancers = ()
    assert json.loads(agent.output("status", "--format=json", code=3))["facts"] == []
    assert agent.queries == []


def test_doctor_shows_the_notes_and_still_succeeds(agent):
    note, summary = agent.output("doctor").splitlines()
    assert note == "note: a cause"
    assert summary.startswith("no findings: ")  # "healthy" would contradict the note
    assert summary.endswith("messages get through; read the notes")
    document = json.loads(agent.output("doctor", "--format=json"))
    assert (document["observer"], document["notes"]) == ("web", ["a cause"])


def test_reachability_names_each_ack_a_duplicate_and_the_missing_members(agent):
    agent.acks = ["lb", "lb"]
    text = agent.output("reachability", "--verbose", code=1)
    assert "\tAck from 'lb'\n\tAck from 'lb'\nDuplicate response from 'lb'\n" in text
    assert "Missing acks from:\n\tdb\n\tweb\n" in text
