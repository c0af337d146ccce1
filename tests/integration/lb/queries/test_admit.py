"""A new container from its first announcement to its admission, with HAProxy. The test plays Docker's DNS."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from gossip.agent import docker_dns, unchecked
from gossip.drain.name_suffixes import PENDING_SUFFIX
from tests.integration.agent.harness import join, running
from tests.integration.lb.run_harness import balancing
from tests.support.agents import OURS
from tests.support.real_haproxy import HOST, web_servers
from tests.support.waiting import TIMEOUT, Retry

pytestmark = pytest.mark.trio

QUESTION = b"\x015\x010\x0218\x03172\x07in-addr\x04arpa\x00\x00\x0c\x00\x01"
"""The PTR question for 172.18.0.5."""


@asynccontextmanager
async def container(name: str, port: int):
    """Run the agent of a container that Docker calls `name`."""

    def respond() -> bytes:
        query, client = dns.recvfrom(512)
        labels = b"".join(bytes([len(label)]) + label for label in f"{name}.network.".encode().split(b"."))
        record = bytes.fromhex("c00c 000c 0001 00000258") + len(labels).to_bytes(2) + labels
        dns.sendto(query[:2] + bytes.fromhex("8000 0001 0001 0000 0000") + QUESTION + record, client)
        return query

    hosts = f"127.0.0.1 localhost\n172.18.0.5 {socket.gethostname().partition('.')[0]}\n"
    with (
        socket.socket(type=socket.SOCK_DGRAM) as dns,
        ThreadPoolExecutor() as pool,
        pytest.MonkeyPatch.context() as patch,
    ):
        dns.bind((HOST, 0))
        dns.settimeout(TIMEOUT)
        patch.setattr(unchecked, "IS_IN_IMAGE", True)
        patch.setattr(docker_dns, "DOCKER_DNS", dns.getsockname())
        patch.setattr(docker_dns, "DNS_TIMEOUT", TIMEOUT)
        files = {"/etc/resolv.conf": f"nameserver {HOST}", "/etc/hosts": hosts}
        patch.setattr(docker_dns, "read_file", files.get)
        query = pool.submit(respond)
        async with running("new", HOST, tags={"svc.web": str(port)}) as agent:
            assert query.result().endswith(QUESTION)
            yield agent


async def wait_for_rotation(scene, *expected: str) -> None:
    async for attempt in Retry():
        with attempt:
            servers = (await scene.haproxy.observer.view()).servers
            assert {name.server for name, each in servers.items() if each.is_usable} == set(expected)


@pytest.mark.parametrize("name", ["shop-unchecked", f"shop{PENDING_SUFFIX}"])
async def test_container_without_the_unchecked_suffix_is_not_held(name):
    async with container(name, 8000) as agent:
        assert agent.driver.node.tags == {"svc.web": "8000"}


@pytest.mark.haproxy
async def test_admit_swaps_the_containers_and_the_old_one_returns_if_the_soak_is_killed(site, monkeypatch):
    monkeypatch.setattr("lb.queries.open_queries.OUTDATED_TIME", 1.0)
    async with (
        web_servers("old", "new") as ports,
        balancing(site, backend={"web": {"sticky_cookie": "SERVER"}}) as scene,
    ):
        await scene.join_server("old", ports["old"])
        await scene.runs("old")
        async with container("shop-web-2.unchecked", ports["new"]) as new:
            assert unchecked.unchecked_targets(new.driver.node.tags)
            await join(new, scene.agent)
            flags = (
                "--wait=60s",
                "--check=/",
                "--soak=1h",
                "--replaces=old",
                f"--rpc-addr={new.rpc_address}",
            )
            async with trio.open_nursery() as nursery:
                run = partial(trio.run_process, [*OURS, "admit", *flags], check=False)
                admit = await nursery.start(run)
                await wait_for_rotation(scene, "new")
                admit.kill()
            await wait_for_rotation(scene, "old", "new")
