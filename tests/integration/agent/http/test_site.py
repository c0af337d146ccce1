"""The agent's HTTP endpoints and their access control."""

import json
import subprocess
import sys
from base64 import b64encode
from contextlib import AsyncExitStack

import pytest
import trio
import trio.testing

from gossip.agent.http import app
from gossip.agent.http.app import Api
from tests.integration.agent.harness import declare_failed, eventually, join, running
from tests.integration.agent.http.web import ask, ask_json

HTTP = {"http": "127.0.0.1:0"}


async def test_members_are_listed_with_state_round_trip_and_tags():
    async with running("a", "127.134.1.1", **HTTP) as a, running("b", "127.134.1.2", tags={"k": "v"}) as b:
        await join(a, b)
        await eventually(lambda: bool(a.driver.node.member("b").rtts), "a round trip")
        told = await ask_json(a, "/v1/members")
    assert told["observer"] == "a"
    (row,) = [row for row in told["members"] if row["name"] == "b"]
    assert (row["status"], row["suspicion"], row["tags"]) == ("alive", None, {"k": "v"})
    assert 0 < row["round_trip"] < 10**6


async def test_suspicion_shows_its_accuser_and_deadline():
    suspicions = []

    def look(_effects, _now) -> None:  # a suspicion passes, so it is read in the step in which it begins
        suspicions.extend(
            row["suspicion"]
            for row in Api(a).overview()["members"]
            if row["name"] == "b" and row["suspicion"]
        )

    async with running("a", "127.134.1.3", detects_failures=True, **HTTP) as a:
        async with running("b", "127.134.1.4") as b:
            await join(a, b)
            a.driver.observers.append(look)
        await eventually(lambda: bool(suspicions), "a suspicion")
        declare_failed(a, "b")
        case = (await ask_json(a, "/v1/members/b"))["case"]
        _, _, metrics = await ask(a, "/metrics")
    assert b'gossip_suspicions_total{outcome="failed"} 1\n' in metrics
    assert suspicions[0]["accuser"] == "a"
    assert suspicions[0]["since"] < suspicions[0]["deadline"]
    assert "suspected" in [entry["kind"] for entry in case["entries"]]


async def test_member_names_are_returned_verbatim_and_unknown_names_are_404():
    name = "<b>ü/x?</b>"
    async with running(name, "127.134.1.6", **HTTP) as a:
        told = await ask_json(a, "/v1/members/%3Cb%3E%C3%BC%2Fx%3F%3C%2Fb%3E")
        status, _, body = await ask(a, "/v1/members/b")
    assert told["member"]["name"] == name
    assert (status, json.loads(body)) == (404, {"error": "no member is called 'b'"})


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("/v1/members", {}, 200),
        ("/v1/members", {"host": "localhost:7374"}, 200),
        ("/v1/members", {"host": "web-1"}, 200),  # the agent's name
        ("/v1/members", {"host": "watch.example.com"}, 200),  # from the setting
        ("/v1/members", {"host": ""}, 200),
        ("/v1/members", {"host": "example.com"}, 421),
        ("/v1/members", {"host": "[::1"}, 421),
        ("/", {"host": "127.0.0.1.example.com:7374"}, 421),
        ("/v1/members", {"origin": "http://example.com"}, 403),
        ("/v1/members", {"origin": "null"}, 403),
        ("/v1/members", {"host": "127.0.0.1:7374", "origin": "http://127.0.0.1:7374"}, 200),
        ("/v1/members", {"host": "127.0.0.1:7374", "origin": "http://127.0.0.1:8080"}, 403),
        ("/v1/members", {"sec_fetch_site": "same-origin"}, 200),
        ("/v1/members", {"sec_fetch_site": "cross-site", "sec_fetch_mode": "no-cors"}, 403),
        ("/v1/members", {"sec_fetch_site": "cross-site", "sec_fetch_mode": "navigate"}, 403),
        (
            "/",
            {"sec_fetch_site": "cross-site", "sec_fetch_mode": "navigate", "sec_fetch_dest": "iframe"},
            403,
        ),
        (
            "/",
            {"sec_fetch_site": "cross-site", "sec_fetch_mode": "navigate", "sec_fetch_dest": "document"},
            200,
        ),
    ],
)
async def test_cross_site_requests_are_rejected(path, headers, status):
    async with running("web-1", "127.134.1.7", **HTTP, http_names=("watch.example.com",)) as agent:
        got, _, body = await ask(agent, path, **headers)
    assert got == status
    assert status == 200 or b"members" not in body


async def test_tcp_server_is_read_only(tmp_path):
    places = {**HTTP, "control": str(tmp_path / "c"), "record": True, "record_dir": str(tmp_path)}
    async with running("a", "127.134.1.8", **places) as agent:
        for method, path in (
            ("POST", "/v1/record/dump"),
            ("POST", "/v1/members"),
            ("DELETE", "/v1/members/a"),
        ):
            status, _, _ = await ask(agent, path, method=method)
            assert status in (404, 405)


async def test_csp_allows_only_the_dashboards_script_and_agent():
    async with running("a", "127.134.1.9", **HTTP) as agent:
        status, head, body = await ask(agent, "/")
    assert status == 200
    assert "content-security-policy: default-src 'none'; script-src 'sha256-" in head
    assert "unsafe" not in head
    assert b"http://" not in body
    assert b"https://" not in body


async def test_agent_is_not_ready_while_leaving():
    async with running("a", "127.134.1.10", **HTTP) as agent:
        assert await ask_json(agent, "/readyz") == {"status": "ready"}
        agent._leave_requested.set()
        status, _, _ = await ask(agent, "/readyz")
        assert status == 503
        assert await ask_json(agent, "/healthz") == {"status": "alive"}


async def test_idle_clients_are_evicted_for_an_active_one():
    async with running("a", "127.134.1.11", **HTTP) as agent, AsyncExitStack() as silent:
        host, _, port = agent.dashboard.address.rpartition(":")
        for _ in range(2 * app.MAX_CONNECTIONS):
            await silent.enter_async_context(await trio.open_tcp_stream(host, int(port)))
        assert await ask_json(agent, "/healthz") == {"status": "alive"}
        most = app.MAX_CONNECTIONS_PER_SOURCE
        assert len(agent.dashboard._server.places) in (most - 1, most)  # the one that asked may have gone


def test_http_modules_are_not_imported_without_the_setting():
    script = "import sys, gossip.agent.service; print([m for m in sys.modules if '.http' in m])"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"


async def test_only_health_endpoints_work_without_the_password():
    right, wrong = (
        {"authorization": "Basic " + b64encode(word).decode()} for word in (b"me:s3cret", b"me:guess")
    )
    async with running("a", "127.134.1.60", **HTTP, http_auth="me:s3cret") as a:
        answers = {
            path: [(await ask(a, path, **headers))[0] for headers in ({}, wrong, right)]
            for path in ("/", "/v1/members", "/metrics", "/healthz")
        }
        _, head, _ = await ask(a, "/")
    assert answers == {"/": [401, 401, 200], "/v1/members": [401, 401, 200], "/metrics": [401, 401, 200]} | {
        "/healthz": [200, 200, 200]
    }
    assert "www-authenticate: basic " in head


async def test_client_that_stalls_in_its_request_is_evicted_for_an_active_one(monkeypatch):
    monkeypatch.setattr(app, "MAX_CONNECTIONS_PER_SOURCE", 1)
    async with running("a", "127.134.1.1", **HTTP) as a:
        host, _, port = a.dashboard.address.rpartition(":")
        async with await trio.open_tcp_stream(host, int(port)) as stalled:
            head = f"GET /v1/members HTTP/1.1\r\nHost: {a.dashboard.address}\r\n".encode()
            await stalled.send_all(head)
            await trio.testing.wait_all_tasks_blocked()
            assert (await ask_json(a, "/v1/members"))["observer"] == "a"
