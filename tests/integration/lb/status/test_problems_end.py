"""Each problem in ``gossip-lb status`` ends with its cause, and is reported again if the cause returns."""

from contextlib import asynccontextmanager

import pytest

from gossip.serf.members import MemberStatus
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.render.renderer import default_template
from lb.settings.loader import DEFAULT_TAGS
from tests.integration.lb.daemon.daemon_harness import request
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.certificates import issue
from tests.support.real_haproxy import COMMAND_TIMEOUT, HOST, HAProxySite, free_port, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

PROBLEMS = (
    *("severity", "verdict", "problem", "problem_since", "frozen", "frozen_because", "rejected_reload"),
    *("advice", "drifted", "failed_balancers", "unserved", "statistics_error", "refused", "drained"),
    *("certificates", "findings"),
)
"""The keys of the status that must return to their first values."""
FINDINGS = {
    "rejected_reload": ("configuration", "warning"),
    "frozen_because": ("configuration", "warning"),
    "problem": ("configuration", "warning"),
    "unserved": ("backend", "critical"),
    "statistics_error": ("haproxy", "unknown"),
    "failed_balancers": ("cluster", "warning"),
    "certificates": ("certificate", "warning"),
}
"""The kind and severity of the finding that accompanies a key."""


@asynccontextmanager
async def rejected_reload(scene: Balanced, settings):
    template = scene.site.directory / "haproxy.j2"
    template.write_text(f"{default_template()}nonsense\n")
    assert (await scene.reload(**settings, template=str(template))).rejected
    yield
    await scene.reload(**settings)


@asynccontextmanager
async def no_health_check(scene: Balanced, settings):
    await scene.reload(**settings | {"health_check": ""})
    yield
    await scene.reload(**settings)


@asynccontextmanager
async def freeze(scene: Balanced, _settings):
    await request(scene.site, "/v1/freeze", "POST")
    yield
    await request(scene.site, "/v1/release", "POST")


@asynccontextmanager
async def drain(scene: Balanced, _settings):
    await request(scene.site, "/v1/drain/b", "POST")
    yield
    await request(scene.site, "/v1/undrain/b", "POST")


@asynccontextmanager
async def maintenance_of_all_servers(scene: Balanced, _settings):
    command = "set server web/a state {0};set server web/b state {0}"
    await CommandSocket(scene.site.sockets.admin, COMMAND_TIMEOUT).ask(command.format("maint"))
    yield
    await CommandSocket(scene.site.sockets.admin, COMMAND_TIMEOUT).ask(command.format("ready"))


@asynccontextmanager
async def missing_socket(scene: Balanced, _settings):
    path = scene.site.sockets.admin
    hidden = path.rename(path.with_name("hidden"))
    yield
    if not path.exists():  # gossip-lb may have reloaded HAProxy, which creates the socket anew
        hidden.rename(path)


@asynccontextmanager
async def invalid_port_tag(scene: Balanced, _settings):
    member = await scene.join(f"new-{len(scene.agent.members())}", role="backend", port="http")
    yield
    member.set_tags({"role": "other"})


@asynccontextmanager
async def damaged_certificate(scene: Balanced, _settings):
    path = scene.site.directory / "certificates/damaged.pem"
    path.write_text("-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n")
    yield
    path.unlink()


@asynccontextmanager
async def edit_of_haproxy_cfg(scene: Balanced, _settings):
    content = scene.site.config.read_bytes()
    scene.site.config.write_bytes(content + b"nonsense\n")
    yield
    scene.site.config.write_bytes(content)


@asynccontextmanager
async def crashed_balancer(scene: Balanced, _settings):
    name = f"lb-{len(scene.agent.members())}"

    def is_alive() -> bool:
        return any(each.name == name and each.status is MemberStatus.ALIVE for each in scene.agent.members())

    await scene.join(name, **DEFAULT_TAGS)
    await eventually_async(is_alive)
    scene.crash(name)
    yield
    successor = await scene.join(name, **DEFAULT_TAGS)
    await eventually_async(is_alive)
    await successor.leave()


def generated(_site: HAProxySite):
    return {"health_check": "/"}


def keeping_edits(_site: HAProxySite):
    return {"on_foreign_edit": "hold", "reconcile_interval": 0.1}


def own_file(site: HAProxySite):
    write(site)
    return FLAGS


def https(site: HAProxySite):
    directory = site.directory / "certificates"
    directory.mkdir()
    (directory / "a.pem").write_bytes(issue("a.example").combined)
    return {"https": {"certificates": str(directory), "listen": f"{HOST}:{free_port()}"}}


async def problems(site: HAProxySite) -> dict[str, object]:
    status = await request(site)
    found = {key: status[key] for key in PROBLEMS}
    found["certificates"] = status["certificates"] and status["certificates"]["problems"]
    # The note about an undone edit stays for ten minutes on purpose.
    found["findings"] = [each for each in status["findings"] if each["kind"] != "manual edit"]
    return found


@pytest.mark.parametrize(
    ("prepare", "cause", "key"),
    [
        (generated, rejected_reload, "rejected_reload"),
        (generated, no_health_check, "advice"),
        (generated, freeze, "frozen_because"),
        (generated, drain, "drained"),
        (generated, maintenance_of_all_servers, "unserved"),
        (generated, missing_socket, "statistics_error"),
        (generated, invalid_port_tag, "refused"),
        (generated, crashed_balancer, "failed_balancers"),
        (https, damaged_certificate, "certificates"),
        (own_file, edit_of_haproxy_cfg, "problem"),
        (keeping_edits, edit_of_haproxy_cfg, "problem"),
    ],
)
async def test_problem_ends_with_its_cause(site: HAProxySite, monkeypatch, prepare, cause, key: str) -> None:
    monkeypatch.setattr("lb.haproxy.sync.status.GRACE", 0.0)
    monkeypatch.setattr("lb.daemon.watch.POLL_INTERVAL", 0.05)
    settings = prepare(site)
    async with web_servers("a", "b") as ports, balancing(site, **settings) as scene:
        for name, port in ports.items():
            await scene.join_server(name, port)
        await scene.runs("a", "b")
        async for attempt in Retry():
            with attempt:
                healthy = await problems(site)
                assert (healthy["severity"], healthy["verdict"], healthy["problem"]) == ("ok", "ok", "")
                assert healthy["findings"] == []  # a finding of the start would never come back
        assert not healthy[key]

        for _ in range(2):
            async with cause(scene, settings):
                async for attempt in Retry():
                    with attempt:
                        found = await problems(site)
                        assert found[key]
                        kinds = [(each["kind"], each["severity"]) for each in found["findings"]]
                        assert key not in FINDINGS or FINDINGS[key] in kinds
            async for attempt in Retry():
                with attempt:
                    assert await problems(site) == healthy
