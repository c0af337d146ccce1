"""Old workers send their last requests only to servers that the current worker would choose."""

import shutil
import socket
from collections import Counter
from contextlib import asynccontextmanager

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.backend.old_worker_routing import map_entries, use_server_rule
from lb.haproxy.backend.waiting.script import COPY_NAME, SCRIPT
from lb.haproxy.config.parser import WAIT_NAME
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.renderer import Renderer
from lb.policy.health import Health
from lb.policy.plan import Backend, Plan
from lb.policy.view import ServerName, ServerView, Traffic
from tests.integration.lb.haproxy.custom_config import Client, configuration
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import TIMEOUT, eventually_async
from tests.unit.lb.haproxy.api.views import row, servers

UP, DRAIN, DOWN = (row(status) for status in ("UP", "DRAIN", "DOWN"))
BACKUP = row("UP", bck=1)
RULE = use_server_rule("web").encode()
THREE = dict.fromkeys("abc", "")
IP_MINTTL = 21  # <linux/in.h>


def slots_by_server(old, current):
    return Counter(line.split()[1] for line in map_entries(old, current) if "/slot/" in line)


@pytest.mark.parametrize(
    ("old", "current", "targets"),
    [
        ((UP, UP), (UP, UP), ""),
        ((DRAIN, DOWN, UP), (DRAIN, DOWN, UP), ""),
        ((UP, UP), (), ""),
        ((UP, UP), (DRAIN, UP), "b"),
        ((UP, UP), (DOWN, UP), "b"),
        ((UP, DRAIN, DOWN), (DRAIN, UP, UP), "b"),
        ((UP, UP), (DRAIN, DRAIN), [WAIT_NAME]),
        ((UP, UP), (row("UP", addr="10.0.0.9:80"), UP), "b"),
        ((UP, UP, UP), (DRAIN, UP, row("UP", weight=2)), "bc"),
        ((UP, UP, UP), (DRAIN, row("UP", weight=0), UP), "c"),
        ((UP, UP, BACKUP), (DRAIN, UP, BACKUP), "b"),
        ((UP, BACKUP), (DRAIN, BACKUP), "b"),
        ((UP, BACKUP), (DOWN, BACKUP), "b"),
    ],
)
def test_old_worker_is_routed_to_the_servers_in_rotation(old, current, targets):
    assert set(slots_by_server(servers(*old), servers(*current))) == set(targets)


@given(st.lists(st.integers(1, 256), min_size=1), st.integers(1, 40))
def test_no_server_gets_more_than_one_and_a_half_times_its_share(weights, copies):
    weights = weights * copies
    current = {ServerName("web", str(n)): ServerView(Traffic.ACTIVE, weight=w) for n, w in enumerate(weights)}
    slots = slots_by_server({ServerName("web", "gone"): ServerView(Traffic.ACTIVE), **current}, current)
    slots_per_weight = slots.total() / sum(weights)
    assert all(count <= 1.5 * weights[int(name)] * slots_per_weight for name, count in slots.items())


class OldWorker:
    """A worker that a reload has replaced, with clients that can each send one more request to it."""

    def __init__(self, site, clients):
        self._site, self.clients = site, clients

    async def follow(self, command, response=""):
        """Send `command` to the current worker, and reroute the old worker."""
        received = await CommandSocket(self._site.sockets.admin, TIMEOUT).ask(command)
        assert response in received if response else not received.strip()
        await eventually_async(self._site.haproxy.reroute_old_workers)

    async def servers(self, requests=30, **headers):
        return {await self.clients.pop().get(**headers) for _ in range(requests)}


@asynccontextmanager
async def old_worker(site: HAProxySite, content: bytes, next_content: bytes = b""):
    async with site.running(content):
        clients = [Client(site) for _ in range(100)]
        for client in clients:
            await client.get(keep_alive=True)
        old = await site.haproxy.identity()
        site.config.write_bytes(next_content or content)
        await site.haproxy.master.reload(trio.current_time() + TIMEOUT)

        async def is_replaced() -> bool:
            return await site.haproxy.identity() not in (None, old)

        await eventually_async(is_replaced)
        try:
            yield OldWorker(site, clients)
        finally:
            for client in clients:
                client.close()


@pytest.mark.haproxy
@pytest.mark.trio
class TestClients:
    async def test_reach_the_backup_only_while_it_is_in_use(self, site):
        lines = {"sorry": "backup", "zero": "weight 0", "a": "", "b": ""}
        async with web_servers(*lines) as ports:
            content = configuration(site, ports, lines)
            async with old_worker(site, content) as worker:
                for command, expected in (
                    ("set server web/a state drain", {"b"}),
                    ("set server web/b state drain", {"sorry"}),
                    ("set server web/a state ready;set server web/b state ready", {"a", "b"}),
                ):
                    await worker.follow(command)
                    assert await worker.servers() == expected

    async def test_avoid_the_former_address_of_a_server_that_moves_after_the_reload(self, site):
        async with web_servers(*THREE) as ports:
            content = configuration(site, ports, dict.fromkeys("ab", ""))
            async with old_worker(site, content) as worker:
                await eventually_async(site.haproxy.reroute_old_workers)
                await worker.follow(f"set server web/a addr {HOST} port {ports['c']}", response="changed")
                assert await worker.servers() == {"b"}

    async def test_are_spread_over_a_thousand_servers_with_long_names(self, site):
        async with web_servers(*THREE) as ports:
            many = {f"{n:063}": ports["b" if n < 500 else "c"] for n in range(999)} | {"a": ports["a"]}
            lines = dict.fromkeys(many, "") | {"a": "weight 256"}
            async with old_worker(site, configuration(site, many, lines)) as worker:
                await worker.follow("set server web/a state drain")
                assert await worker.servers(90) == {"b", "c"}

    @pytest.mark.parametrize(
        ("mode", "suffix"), [("insert", ""), ("prefix", "~session"), ("insert", "|Zabcd")]
    )
    async def test_follow_their_cookie_as_in_the_current_worker(self, site, mode, suffix):
        lines = {name: f"cookie value-{name}" for name in THREE}
        async with web_servers(*lines) as ports:
            own_file = configuration(site, ports, lines, [f"cookie ID {mode}"]).replace(RULE, b"")
            renderer = ManagedBlockRenderer(own_file, ["web"], site.render_config)
            async with old_worker(site, renderer.render(Plan((Backend("web", ()),)))) as worker:
                await worker.follow("set server web/a state drain")
                assert await worker.servers(15, cookie=f"ID=value-a{suffix}") == {"a"}
                assert await worker.servers(cookie="ID=unknown") == {"b", "c"}
                await worker.follow("set server web/a state maint")
                assert await worker.servers(cookie=f"ID=value-a{suffix}") == {"b", "c"}
                assert await worker.servers(15, cookie=f"ID=value-b{suffix}") == {"b"}

    @pytest.mark.parametrize("kind", ["generated", "waiting", "forwarded", "user-managed"])
    async def test_get_the_cookie_of_their_new_server(self, site, kind):
        use_settings(site, sticky_cookie="ID", wait_for_server="off" if kind == "generated" else "1m")
        if kind == "user-managed":
            own_file = configuration(site, {}, {}, ["cookie ID insert indirect secure"]).replace(RULE, b"")
            site.renderer = ManagedBlockRenderer(own_file, ["web"], site.render_config)
        async with web_servers("a", "b") as ports:
            known = {"a": ports["a"]} if kind == "forwarded" else ports
            async with old_worker(site, site.content(known), site.content(ports)) as worker:
                await worker.follow("set server web/a state maint")
                old_client, new_client = worker.clients.pop(), Client(site)
                assert await old_client.get(cookie="ID=a") == await new_client.get() == "b"
                assert old_client.set_cookie == new_client.set_cookie is not None

    async def test_keep_the_cookie_of_a_newer_server(self, site):
        use_settings(site, sticky_cookie="ID")
        async with web_servers("a", "b") as ports:
            old, new = site.content({"a": ports["a"]}), site.content(ports)
            async with old_worker(site, old, new) as worker:
                await worker.follow("set server web/b state ready")
                newer = (await site.haproxy.observer.view()).servers[ServerName("web", "b")]
                client = worker.clients.pop()
                assert await client.get(cookie=f"ID={newer.cookie}") == "a"
                assert client.set_cookie is None

    async def test_lose_the_cookie_of_a_server_whose_drain_began_before_the_reload(self, site):
        lines = {"a": "cookie a weight 0", "b": "cookie b"}
        async with web_servers(*lines) as ports:
            rule = use_server_rule("web", "req.cook(ID)").encode()
            content = configuration(site, ports, lines, ["cookie ID insert"]).replace(RULE, rule)
            async with old_worker(site, content) as worker:
                await worker.follow("set server web/a state maint")
                assert await worker.servers(cookie="ID=a") == {"b"}

    async def test_keep_their_hash_while_the_rotation_is_unchanged(self, site):
        async with web_servers(*THREE) as ports:
            content = configuration(site, ports, THREE | {"a": "weight 0"}, ["balance source"])
            async with old_worker(site, content) as worker:
                await worker.follow("set server web/a state maint")
                assert len(await worker.servers()) == 1

    async def test_keep_their_hash_while_a_crashed_server_is_checked_again(self, site):
        async def has_check(text):
            response = await CommandSocket(site.sockets.admin, TIMEOUT).ask("show stat")
            return text in response

        async def is_refused():
            crashed = (await site.haproxy.observer.view()).servers[ServerName("web", "c")]
            return crashed.health is Health.REFUSED

        options = ["balance source", "hash-type consistent"]
        with socket.socket() as check_port:
            check_port.bind((HOST, 0))
            check = f"check port {check_port.getsockname()[1]} inter 1h downinter 100ms fall 1"
            async with web_servers(*THREE) as ports:
                old = configuration(site, ports, THREE, options)
                old = old.replace(RULE, use_server_rule("web", relies_on_retry=True).encode())
                new = configuration(site, ports, THREE | {"c": check}, options)
                new = new.replace(b"global\n", b"global\nmax-spread-checks 10ms\n")
                async with old_worker(site, old, new) as worker:
                    await eventually_async(is_refused)
                    # The port now drops every packet, so the next health check stays in progress.
                    check_port.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255)
                    check_port.listen()
                    await eventually_async(lambda: has_check("* L4CON"))
                    await eventually_async(site.haproxy.reroute_old_workers)
                    assert len(await worker.servers()) == 1

    async def test_without_a_known_cookie_keep_their_hash_after_a_join(self, site):
        use_settings(site, sticky_cookie="ID", lines=("balance source", "hash-type consistent"))
        async with web_servers(*THREE) as ports:
            old = site.content({name: ports[name] for name in "ab"})
            async with old_worker(site, old, site.content(ports)) as worker:
                await worker.follow("set server web/c state ready")
                assert len(await worker.servers() | await worker.servers(cookie="ID=unknown")) == 1

    async def test_ignore_a_backend_with_a_similar_name(self, site):
        async with web_servers(*THREE) as ports:
            content = configuration(site, ports, THREE)
            head, backend = content.split(b"\nbackend web")
            content = head.replace(b"default_backend web", b"default_backend a-b")
            for name in b"a-b", b"a_b":
                content += b"\nbackend " + name + backend.replace(b"web", name)
            async with old_worker(site, content) as worker:
                await worker.follow("set server a-b/a state drain;set server a_b/b state drain")
                assert await worker.servers() == {"b", "c"}

    async def test_get_the_files_of_a_page_from_its_server_during_the_grace_period(self, site):
        use_settings(site, page_cookie="page")
        async with web_servers(*THREE) as ports, old_worker(site, site.content(ports)) as worker:
            await worker.follow("set server web/a state drain")
            assert await worker.servers(cookie="page=a") == {"a"}
            assert await worker.servers(cookie="page=a", accept="text/html") == {"b", "c"}
            await worker.follow("set server web/a state maint")
            assert await worker.servers(cookie="page=a") == {"b", "c"}

    @pytest.mark.parametrize("cookie", ["page_cookie", "sticky_cookie"])
    async def test_reach_a_newer_server_if_no_other_remains_and_requests_wait(self, site, cookie):
        use_settings(site, wait_for_server="1m", **{cookie: "ID"})
        async with web_servers("a", "b") as ports:
            old, new = (site.content({name: ports[name]}) for name in "ab")
            async with old_worker(site, old, new) as worker:
                await worker.follow("set server web/b state ready")
                assert await worker.servers(cookie="ID=a") == {"b"}

    async def test_lose_their_connection_if_no_known_server_remains_in_a_user_managed_file(self, site):
        use_own_file(site, "balance source")
        async with web_servers("a", "b") as ports:
            old = site.content({"a": ports["a"]})
            async with old_worker(site, old, site.content(ports)) as worker:
                await worker.follow("set server web/b state ready")
                assert await worker.servers() == {"a"}
                await worker.follow("set server web/a state maint")
                with pytest.raises(ConnectionError):
                    await worker.clients[0].get()
                assert await Client(site).get() == "b"

    async def test_keep_their_connection_while_the_last_known_server_is_only_drained(self, site):
        use_own_file(site, "balance source")
        async with web_servers("a", "b") as ports:
            old = site.content({"a": ports["a"]})
            async with old_worker(site, old, site.content(ports)) as worker:
                await worker.follow("set server web/b state ready")
                await worker.follow("set server web/a state drain")
                assert await worker.servers() == {"a"}

    async def test_keep_their_connection_if_their_cookie_names_a_remaining_server(self, site):
        async with web_servers("a", "b", "retired") as ports:
            retired = f"server retired {HOST}:{ports.pop('retired')} cookie retired weight 0"
            use_own_file(site, "cookie ID insert indirect", retired)
            old = site.content({"a": ports["a"]})
            async with old_worker(site, old, site.content(ports)) as worker:
                await worker.follow("set server web/a state maint")
                assert await worker.servers(cookie="ID=retired") == {"retired"}
                with pytest.raises(ConnectionError):
                    await worker.clients[0].get(cookie="ID=a")


def use_own_file(site, *lines):
    own_file = configuration(site, {}, {}, lines).replace(RULE, b"")
    own_file = own_file.replace(b"option idle-close-on-response\n", b"")
    site.renderer = ManagedBlockRenderer(own_file, ["web"], site.render_config)


def use_settings(site, **settings):
    shutil.copy(SCRIPT, site.directory / COPY_NAME)
    config = replace(site.render_config, directory=str(site.directory), timeout_http_keep_alive="5m")
    site.renderer = Renderer(replace(config, backend={"web": BackendSettings(**settings)}))
