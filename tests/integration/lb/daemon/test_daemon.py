"""The daemon from its start to its end: HAProxy's supervision, seeds, signals and the status."""

import os
import signal

import pytest
import trio
from msgspec.structs import replace

from gossip.agent.agent import EXIT_FAILED, EXIT_LEFT
from lb.daemon.reloads import SettingsSource
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile
from lb.haproxy.sync.freeze import write_freeze
from lb.peers.cache import read_peer_cache, write_peer_cache
from lb.settings.loader import Settings
from lb.site.host_facts import validator_of
from tests.integration.lb.daemon.daemon_harness import records, request, running, second_balancer, second_site
from tests.integration.lb.log_events import logged
from tests.integration.lb.run_harness import agent_config, balancing, lb_config, opened, settings_of
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.real_haproxy import HOST, HAProxySite, is_alive
from tests.support.waiting import Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_haproxy_is_stopped_only_on_request_and_after_a_clean_leave(site: HAProxySite, caplog) -> None:
    async with balancing(site, stop_haproxy_on_exit=False):
        await eventually_async(lambda: records(caplog, "haproxy supervised"))
    (first,) = records(caplog, "haproxy supervised")
    async with balancing(site) as scene:
        await eventually_async(lambda: len(records(caplog, "haproxy supervised")) == 2)
        await scene.balancer.end(EXIT_FAILED)
        assert is_alive(first.pid)
    assert [(r.pid, r.adopted) for r in records(caplog, "haproxy supervised")] == [
        (first.pid, False),
        (first.pid, True),
    ]
    assert [record.pid for record in records(caplog, "haproxy keeps serving")] == [first.pid] * 2
    assert [record.pid for record in records(caplog, "haproxy stopped")] == [first.pid]
    assert [record.origin for record in records(caplog, "configuration file inspected")] == [
        "there is none",
        "this program wrote it",
    ]
    assert not site.sockets.master.exists()


async def test_an_haproxy_that_gossip_lb_did_not_start_is_left_alone(site: HAProxySite, caplog) -> None:
    async with site.running(site.content({})) as supervisor:
        async with opened(lb_config(site, start_haproxy=False, haproxy_binary="/no/such/haproxy")) as daemon:
            await daemon.end(EXIT_LEFT)
        (site.directory / ".lb.haproxy").unlink()  # the record of who has started HAProxy
        async with opened(lb_config(site)) as daemon:
            await daemon.end(EXIT_LEFT)
            await daemon.end(EXIT_FAILED)
        assert is_alive(supervisor.pid)
        assert site.sockets.master.exists()
    assert not records(caplog, "haproxy stopped") + records(caplog, "haproxy keeps serving")


async def test_a_crashed_haproxy_restarts_with_the_last_good_file_and_the_edit_stays(site, caplog) -> None:
    write(site)
    async with balancing(site, **FLAGS) as scene:
        await scene.join_server("a", 1)
        await scene.runs("a")
        await eventually_async((site.directory / GOOD_NAME).exists)
        broken = write(site, lambda text: text.replace("balance", "balnce"))
        os.kill(records(caplog, "haproxy supervised")[0].pid, signal.SIGKILL)
        await eventually_async(lambda: records(caplog, "haproxy refuses its file: starting it with the last"))
        await eventually_async(lambda: logged(caplog, "lb.outage_over"))
        await eventually_async(lambda: site.config.read_bytes() == broken)
        assert "503" in await get(site)


async def test_haproxy_starts_although_its_state_file_cannot_be_written(site: HAProxySite, caplog) -> None:
    async with balancing(site, state_file=str(site.directory / "missing/state")):
        await eventually_async(site.haproxy.identity)
    assert "missing/state" in records(caplog, "cannot prepare haproxy's start")[0].reason


async def test_sigusr2_restores_an_edited_file_at_once(site: HAProxySite, caplog) -> None:
    async def handle_signals(agent) -> None:
        with trio.open_signal_receiver(signal.SIGUSR2) as signals:
            await is_edited.wait()
            signal.raise_signal(signal.SIGUSR2)
            await scene.balancer.handle_signals(signals, agent)

    is_edited, on_sigterm = trio.Event(), signal.getsignal(signal.SIGTERM)
    settings = settings_of(lb_config(site, reconcile_interval=3600))
    async with running(site, SettingsSource(lambda _: settings), handle_signals) as scene:
        await scene.runs()
        await eventually_async((site.directory / GOOD_NAME).exists)
        await scene.balancer._applier.wait_until_idle()
        site.config.write_bytes(site.config.read_bytes() + b"# edited\n")
        is_edited.set()
        await eventually_async(lambda: records(caplog, "SIGUSR2"))
        await eventually_async(lambda: b"# edited" not in site.config.read_bytes())
        assert signal.getsignal(signal.SIGTERM) == on_sigterm


@pytest.mark.parametrize(("seeds", "attempts"), [((), 0), ((f"{HOST}:1",), 1000)])
async def test_cached_peers_are_seeds_that_never_stop_the_agent(site, monkeypatch, seeds, attempts) -> None:
    monkeypatch.setattr("lb.peers.cache.SAVE_INTERVAL", 0.01)
    config = lb_config(site, start_haproxy=False, validate_command=("true", "{file}"))
    write_peer_cache(config.peer_cache_file, [*seeds, f"{HOST}:2"])
    agent = replace(agent_config("lb"), retry_join=seeds, retry_max_attempts=1000)
    async with running(site, SettingsSource(lambda _: Settings(agent, config))) as scene:
        await scene.join("new")
        await eventually_async(lambda: "new/" in str(read_peer_cache(config.peer_cache_file)))
        assert scene.agent.config.retry_join == (*seeds, f"{HOST}:2")
        assert scene.agent.config.retry_max_attempts == attempts
        assert scene.agent.cached_seeds == {f"{HOST}:2"}
        assert await scene.agent.reloader.restart_keys(scene.balancer._reloads.load().config) == []


async def test_a_balancer_does_not_follow_the_container_engine(site, caplog) -> None:
    config = lb_config(site, start_haproxy=False, validate_command=("true", "{file}"))
    agent = replace(agent_config("lb"), docker=True, docker_socket=str(site.directory / "docker.sock"))
    async with running(site, SettingsSource(lambda _: Settings(agent, config))):
        assert "does not read the engine's socket" in caplog.text
        assert "cannot follow the container engine" not in caplog.text


async def test_status_reports_a_balancer_that_restarts_frozen_with_other_servers(site, monkeypatch) -> None:
    for name in ("daemon.daemon.GRACE", "peers.drift_monitor.SPLAY"):
        monkeypatch.setattr(f"lb.{name}", 0.0)
    # If lb-2 joins after both have sent their first digest, only a resend reveals the difference.
    for name in ("SEND_DELAY", "RECHECK_INTERVAL", "RESEND_INTERVAL"):
        monkeypatch.setattr(f"lb.peers.drift_digests.{name}", 0.1)
    other = second_site(site)
    for path in (other.config, other.directory / GOOD_NAME):
        path.write_bytes(other.content({"old": 1}))
    write_freeze(ConfigFile(other.config, validator_of(lb_config(other))), "incident")
    async with balancing(site, settle_max=0.1) as first, second_balancer(first, other, start_haproxy=False):
        async for attempt in Retry():
            with attempt:
                assert list((await request(site))["drifted"]) == ["lb-2"]
