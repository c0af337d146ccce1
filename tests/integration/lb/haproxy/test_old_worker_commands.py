"""What gossip-lb sends to old workers, and how it reads their responses. Sockets play HAProxy."""

from contextlib import asynccontextmanager

import pytest

from lb.haproxy.api.command_socket import CommandSocket, HAProxyError, UnreachableError
from lb.haproxy.api.old_workers import OldWorkers
from lb.haproxy.api.runtime import RuntimeApi
from lb.policy.view import ServerName
from tests.support.unix_server import serving_unix
from tests.support.waiting import TIMEOUT

pytestmark = pytest.mark.trio


def table(statuses):
    rows = (f"web,{name},{status},0,2\n" for name, status in statuses.items())
    return f"# pxname,svname,status,scur,type\n{''.join(rows)}\n"


class Workers:
    """Responds for the current worker, and for any old worker."""

    def __init__(self, socket, names):
        self.runtime = RuntimeApi(socket)
        self.old_workers = OldWorkers(socket, self.runtime.observer)
        self.current = dict.fromkeys(names, "UP")
        self.responses = {"@!7 show stat": table(self.current), "prepare map": "New version created: 1\n"}
        self.received = []

    async def respond(self, client):
        async with client:
            request = b""
            while not request.endswith(b"\n\n" if b"<<" in request else b"\n"):
                request += await client.receive_some()
            self.received.append(text := request.decode())
            responses = self.responses | {"show info": f"Pid: 8\nStart_time_sec: 1\n\n{table(self.current)}"}
            await client.send_all(next((responses[key] for key in responses if key in text), "\n").encode())

    def requests(self, words):
        return [each for each in self.received if words in each]


@asynccontextmanager
async def serving(site, names="ab"):
    workers = Workers(CommandSocket(site.sockets.master, TIMEOUT), names)
    async with serving_unix(site.sockets.master, workers.respond):
        yield workers


async def test_old_worker_gets_a_new_map_only_if_the_current_worker_has_changed(site):
    async with serving(site) as workers:
        for status, maps in (("UP", 1), ("UP", 1), ("DRAIN", 2), ("DRAIN", 2)):
            workers.current["a"] = status
            assert await workers.old_workers.reroute([7])
            assert len(workers.requests("commit map")) == maps


async def test_large_map_is_sent_completely_in_parts_that_fit_half_of_haproxys_buffer(site):
    names = [f"{number:063}" for number in range(150)]
    async with serving(site, names) as workers:
        workers.current[names[0]] = "DRAIN"
        assert await workers.old_workers.reroute([7])
    parts = workers.requests("add map")
    assert max(map(len, parts)) < 8192
    assert set(names[1:]) <= set("".join(parts).split())


async def test_old_worker_that_rejects_its_map_does_not_follow(site):
    async with serving(site) as workers:
        workers.responses["commit map"] = "Out of memory\n"
        assert not await workers.old_workers.reroute([7])


async def test_exited_worker_has_no_servers_and_a_missing_response_is_an_error(site):
    async with serving(site) as workers:
        workers.responses["@!7 show stat"] = "Can't find the target PID\nmatching the prefix '@!7'\n\n"
        assert await workers.old_workers.servers(7) == {}
        workers.responses["@!7 show stat"] = ""
        with pytest.raises(UnreachableError):
            await workers.old_workers.servers(7)


async def test_closing_connections_fails_only_if_haproxy_reports_an_error(site):
    async with serving(site) as workers:
        await workers.runtime.close_streams(ServerName("web", "a"))
        assert workers.received == ["shutdown sessions server web/a\n"]
        workers.responses["shutdown"] = "No such server.\n"
        with pytest.raises(HAProxyError, match="connections of web/a: No such server"):
            await workers.runtime.close_streams(ServerName("web", "a"))
