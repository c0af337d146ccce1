"""Each flag keeps its effect in every combination with the other flags of its command."""

import json
import re
import sys
from itertools import combinations

import pytest

from gossip.cli.main import run
from gossip.ipc.bodies import MemberFilter, MemberList
from gossip.ipc.overview_bodies import MemberOverview, Overview
from gossip.ipc.protocol import encode_record, encode_response
from gossip.ipc.query_bodies import QueryRecord, SendQuery
from tests.integration.cli.commands_harness import member
from tests.integration.ipc.scripted_agent import scripted_agent, with_handshake

FILTERS = ("--name=web.*", "--status=left", "--tag=zone=eu", "--role=app", "--service=shop")
DEPARTED = (member("web-1", {"svc.shop": "80"}, status="left"), member("web-2", {}, status="left"))
LONG_AGO = tuple(MemberOverview(each.name, "", "left", 1, None, None, {}) for each in DEPARTED)
BODIES = {"members-filtered": MemberList(DEPARTED), "overview": Overview("me", 10**9, 0, LONG_AGO)}
RECORDS = (QueryRecord("response", "web-1", b"0.5"), QueryRecord("done"))


def subsets(flags):
    return [chosen for count in range(len(flags) + 1) for chosen in combinations(flags, count)]


def first_request(*words):
    """Run a command against a scripted agent, and return the body of its first request."""
    requests = []

    def respond(request):
        requests.append(request)
        response = encode_response(request, body=BODIES.get(request.command))
        if request.command == "query":
            response += b"".join(encode_record(request.seq, record) for record in RECORDS)
        return response

    with scripted_agent(with_handshake(respond)) as address:
        assert run([*words, f"--rpc-addr={address}", "--rpc-auth="]) == 0
    return requests[0].body


def filter_of(flags):
    values = dict(flag.split("=", 1) for flag in flags)
    tags = {"zone": "eu"} if "--tag" in values else {}
    if "--role" in values:
        tags["role"] = "app"
    return MemberFilter(values.get("--name", ""), values.get("--status", ""), tags)


@pytest.mark.parametrize("display", ["--format=text", "--format=json", "--detailed", "--all", "--watch"])
def test_filters_of_members_apply_to_each_display(display, capsys):
    for flags in subsets(FILTERS):
        assert first_request("members", display, *flags) == filter_of(flags)
        expected = ["web-1"] if "--service=shop" in flags else ["web-1", "web-2"]
        assert re.findall(r"web-\d", capsys.readouterr().out) == expected, flags


@pytest.mark.parametrize(
    ("flag", "is_listed"),
    [*((flag, True) for flag in (*FILTERS, "--all", "--format=json")), ("--detailed", False)],
)
def test_terminal_lists_earlier_departures_with_any_filter(flag, is_listed, capsys, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    first_request("members", flag)
    shown = capsys.readouterr().out
    assert ("web-1" in shown) == is_listed
    assert ("Not shown: 2 left earlier" in shown) != is_listed


def test_each_flag_of_query_sets_only_its_own_field(capsys):
    fields = {
        "--node=web-1": {"nodes": ("web-1",)},
        "--tag=zone=eu": {"tags": {"zone": "eu"}},
        "--timeout=1500ms": {"timeout_ns": 1_500_000_000},
        "--no-ack": {"wants_acks": False},
        "--relay-factor=2": {"relay_factor": 2},
        "--format=json": {},
    }
    for flags in subsets(fields):
        expected = SendQuery("load", b"5m", tags={})
        for flag in flags:
            expected = expected._replace(**fields[flag])
        assert first_request("query", "load", "5m", *flags) == expected
        shown = capsys.readouterr().out
        if "--format=json" in flags:
            assert json.loads(shown) == {"Acks": None, "Responses": {"web-1": "0.5"}}
        else:
            assert shown.endswith("Total Responses: 1\n")
            assert ("Total Acks" in shown) == expected.wants_acks
