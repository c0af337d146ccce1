"""Edits and reloads that replace the site of a running load balancer."""

import socket
import stat
from pathlib import Path

import pytest
import trio

from lb.haproxy.files.config_file import GOOD_NAME
from tests.integration.lb.daemon.daemon_harness import records, request, wait_for_polls
from tests.integration.lb.log_events import logged, reasons
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.real_haproxy import HOST, Gate, HAProxySite, free_port, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

REJECTED = "the edited configuration does not work"


def write_with_socket(site: HAProxySite) -> bytes:
    """Write a file with which HAProxy responds even without the managed blocks."""
    return write(
        site, lambda text: text.replace("maxconn 200", f"stats socket {site.sockets.admin} level admin")
    )


def edit(site: HAProxySite, *replacements: tuple[str, str]) -> None:
    text = site.config.read_text()
    for old, new in replacements:
        text = text.replace(old, new)
    site.config.write_text(text)


async def has_loaded(scene: Balanced, text: str) -> None:
    """Wait until HAProxy has loaded a file with `text`, and gossip-lb has nothing left to do."""
    good = scene.site.config.resolve().with_name(GOOD_NAME)
    await eventually_async(lambda: good.exists() and text in good.read_text())
    await eventually_async(lambda: text in scene.site.config.read_text())
    await scene.balancer._applier.wait_until_idle()


@pytest.mark.parametrize("policy", ["restore", "hold"])
async def test_an_edit_of_own_and_managed_lines_follows_the_policy(site, caplog, policy) -> None:
    def backups() -> list[str]:
        return [path.read_text() for path in site.directory.glob("haproxy.cfg.edited-*")]

    write(site, lambda text: f"{text}    stats auth user:password\n")
    site.config.chmod(0o644)
    async with balancing(site, **FLAGS, on_foreign_edit=policy) as scene:
        await eventually_async(site.haproxy.identity)
        edit(site, ("maxconn 200", "maxconn 300"))
        await has_loaded(scene, "maxconn 300")
        await scene.join_server("a", 1)
        await has_loaded(scene, "server a ")
        assert backups() == []
        assert site.config.stat().st_mode & stat.S_IROTH, "the operator has chosen the mode"

        before = scene.balancer.current.site
        await scene.balancer.current.apply_edit()
        assert scene.balancer.current.site is before, "gossip-lb's own update is not an edit"

        edit(site, ("maxconn 300", "maxconn 400"), ("server a ", "server mine "))
        if policy == "hold":
            await eventually_async(lambda: "inside a block" in str(reasons(caplog, "lb.refused")))
            assert scene.servers() == ["mine"]
        else:
            await has_loaded(scene, "maxconn 400")
            assert scene.servers() == ["a"]
            assert ["server mine " in text for text in backups()] == [True]


@pytest.mark.parametrize("start_haproxy", [True, False])
async def test_an_edit_while_gossip_lb_starts_is_kept(site: HAProxySite, caplog, start_haproxy: bool) -> None:
    write_with_socket(site)
    done = site.directory / "done"
    edits_once = ("sh", "-c", f"test -e {done} || echo '# edited' | tee {done} >> {site.config}", "{file}")
    async with balancing(site, **FLAGS, validate_command=edits_once, start_haproxy=start_haproxy) as scene:
        await scene.join_server("a", 1)
        await eventually_async(scene.servers)
        assert b"# edited" in site.config.read_bytes()
    assert not logged(caplog, "lb.foreign_edit")
    if start_haproxy:
        assert "changed by another process" in records(caplog, "cannot try the configuration")[0].reason


async def test_a_rejected_edit_is_logged_once_and_applied_when_its_cause_is_gone(site, caplog, monkeypatch):
    monkeypatch.setattr("lb.daemon.watch.RETRY_INTERVAL", 0.0)
    tries = site.directory / "tries"
    write(site)
    counting = ("sh", "-c", f"echo >> {tries}", "{file}")
    async with balancing(site, **FLAGS, validate_command=counting) as scene:
        await scene.join_server("a", 1)
        await has_loaded(scene, "server a ")
        with socket.create_server((HOST, 0)) as taken:
            port, before = taken.getsockname()[1], tries.stat().st_size
            edit(site, ("    bind", f"    bind {HOST}:{port}\n    bind"))
            await eventually_async(lambda: tries.stat().st_size >= before + 3)
            assert len(records(caplog, REJECTED)) == 1
        await has_loaded(scene, f":{port}")
        async for attempt in Retry():
            with attempt:
                assert (await request(site))["problem"] == ""

        site.config.write_bytes(site.content({}))
        await eventually_async(lambda: "no longer your own" in str(reasons(caplog, "lb.refused")))


async def test_a_symbolic_link_is_followed_to_each_new_release(site: HAProxySite) -> None:
    def release(name: str) -> Path:
        (folder := site.directory / name).mkdir()
        (folder / "haproxy.cfg").write_bytes(text + f"# release {name}\n".encode())
        (site.directory / "link").symlink_to(folder / "haproxy.cfg")
        (site.directory / "link").rename(site.config)
        return folder

    text = write(site)
    release("one")
    async with balancing(site, **FLAGS) as scene:
        await scene.join_server("a", 1)
        await has_loaded(scene, "release one")
        two = release("two")
        await has_loaded(scene, "release two")
        assert (two / ".lb.state").exists()
        release("three")
        assert not (await scene.reload(**FLAGS)).rejected
        assert b"release three" in scene.balancer.current.site.mode.user_config


async def test_a_reload_replaces_a_file_that_is_taken_over_only_once_there_is_a_server(site) -> None:
    original = write_with_socket(site)
    async with balancing(site, take_over=True) as scene:
        await eventually_async(site.haproxy.identity)
        await scene.reload(take_over=True, health_check="/first")
        assert site.config.read_bytes() == original
        await scene.join_server("a", 1)
        await has_loaded(scene, "/first")
        await scene.reload(
            take_over=True,
            health_check="/second",
            stats_auth="user:password",
            stats_bind=f"{HOST}:{free_port()}",
        )
        await has_loaded(scene, "/second")
        assert not site.config.stat().st_mode & stat.S_IROTH, "a generated file hides its password"


async def test_a_new_route_waits_until_its_backend_has_a_healthy_server(site, monkeypatch) -> None:
    monkeypatch.setattr("lb.daemon.current_site.NEW_BACKEND_TIMEOUT", 3600)
    gate, routes = Gate(), {"*": "web", "api.example": "api", "empty.example": "empty"}
    settings = {"routes": routes, "backend": {"api": {"health_check": "/"}}}
    async with web_servers("api", gate=gate) as ports, balancing(site) as scene:
        await scene.join("a", role="backend", port="1", **{"svc.api": str(ports["api"])})
        await scene.runs("a")  # this server is down, which must not delay the new routes
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: scene.reload(**settings))
            await eventually_async(lambda: gate.requests)
            await wait_for_polls(scene, 6)
            assert b"route:api.example" not in site.config.read_bytes()
            gate.open()
        await has_loaded(scene, "route:api.example")
