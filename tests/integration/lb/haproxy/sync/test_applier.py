"""From a file to a worker that runs it, with a real HAProxy; and what happens when that does not work."""

import math
import os
import signal
from functools import partial

import msgspec
import pytest
import trio

from lb.demo.load import Load, LoadTarget
from lb.haproxy.api.observer import IDLE_INTERVAL
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.applier import ApplierSettings
from lb.haproxy.sync.runtime_update import Mode
from lb.haproxy.sync.worker_monitor import WorkerMonitor
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import (
    QUICK,
    applying,
    desired,
    drained,
    full_rounds,
    runs,
    sync_target,
)
from tests.integration.lb.log_events import logged, reasons
from tests.support.real_haproxy import HOST, Gate, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_newer_goal_replaces_one_that_waits_and_keeps_its_reason(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    old = site.content({})
    contents = [site.content({"a": port}) for port in range(1, 6)]
    config = msgspec.structs.replace(QUICK, min_reload_interval=1.0, mode=Mode.RELOAD)
    # The second reload must wait for all configurations, however long the first reload takes.
    waiting = msgspec.structs.replace(config, min_reload_interval=300.0)
    async with site.running(old), applying(site, waiting) as applier:
        began = trio.current_time()
        applier.want(desired(contents[0], "first"))
        await runs(site, contents[0])
        for number, content in enumerate(contents[1:]):
            applier.want(desired(content, f"more {number}"))
            await full_rounds(applier, 1)
        await eventually_async(lambda: site.config.read_bytes() == contents[-1])
        applier.reconfigure(config)
        await runs(site, contents[-1])
        assert trio.current_time() >= began + config.min_reload_interval
        await eventually_async(lambda: len(logged(caplog, "lb.swap")) == 2)
    assert reasons(caplog, "lb.swap") == ["first", "more 0; more 1; more 2; more 3"]


async def test_failed_reload_is_explained_with_haproxys_alert(site: HAProxySite) -> None:
    old = site.content({"a": 1})
    bad = old.replace(b"    setenv", b"    stats socket /no/such/dir/s\n    setenv")
    async with (
        site.running(old) as supervisor,
        applying(site, explain=lambda: supervisor.last_alert) as applier,
    ):
        applier.want(desired(bad, "a socket"))
        await eventually_async(lambda: applier.rejected)
        assert "haproxy says:" in applier.status.problem


async def test_rejected_configuration_is_tried_again_without_any_event(site: HAProxySite) -> None:
    config = msgspec.structs.replace(QUICK, retry_delay=0.05, max_retry_delay=0.05)
    accepts = site.directory / "accepts"
    new = site.content({"a": 1})
    validator = Validator(("sh", "-c", f"test -e {accepts}", "{file}"), timeout=60)
    async with site.running(site.content({})), applying(site, config, validator) as applier:
        applier.want(desired(new, "try"))
        await eventually_async(lambda: applier.rejected is not None and applier.rejected.attempts >= 2)
        accepts.touch()
        await runs(site, new)


async def test_without_haproxy_the_file_is_kept_right_and_a_late_haproxy_gets_it(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    content, newer = site.content({"a": 1}), site.content({"a": 2})
    async with applying(site) as applier:
        applier.want(desired(content, "start"))
        await eventually_async(site.config.exists)
        assert site.config.read_bytes() == content
        await eventually_async(lambda: "no such socket" in applier.status.problem)
        async with site.running(content):
            await eventually_async(lambda: applier.status.problem == "")
            applier.want(desired(newer, "change"))
            await runs(site, newer)


async def test_worker_with_something_else_is_reloaded(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        applier.want(desired(content, "start"))
        await eventually_async(lambda: (site.directory / ".lb.good").exists())
        await site.haproxy.runtime._socket.ask("set server web/a state maint")
        await site.haproxy.runtime._socket.ask("del server web/a")
        await runs(site, content)


async def test_drained_servers_are_set_at_once_and_again_in_a_new_worker(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lb.haproxy.sync.worker_monitor.RELOAD_TIME", math.inf)
    # Slow rounds, so that nothing but the drain itself can be at work.
    slow = ApplierSettings()
    old = site.content({"a": 1, "b": 2})
    async with site.running(old), applying(site, slow) as applier:
        applier._target.admin_states.drain({ServerName("web", "a")})

        async def only_a() -> bool:
            return await drained(site) == ["a"]

        await eventually_async(only_a)
        await eventually_async(lambda: " a " in site.sockets.state_file.read_text())
        await site.haproxy.observer.next_view(IDLE_INTERVAL)
        async with site.haproxy.observer._polling:  # the shared poll would notice the reload too, but later
            site.haproxy.truncate_state_file()  # as with a configuration that loads no state file
            await site.haproxy.master.reload(trio.current_time() + 20)
            await eventually_async(only_a)
        applier._target.admin_states.drain(set())

        async def nobody() -> bool:
            return await drained(site) == []

        await eventually_async(nobody)


async def test_drain_is_tried_again_after_an_error(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        hidden = site.directory / "hidden"
        site.sockets.admin.rename(hidden)
        applier._target.admin_states.drain({ServerName("web", "a")})
        await eventually_async(lambda: "cannot set drained servers" in caplog.text)
        hidden.rename(site.sockets.admin)
        await eventually_async(lambda: _is_drained(site))


async def test_repeated_failure_to_drain_is_logged_once(site: HAProxySite, caplog) -> None:
    async with site.running(site.content({"a": 1})):
        states = sync_target(site).admin_states
        states.drain({ServerName("web", "a")})
        site.sockets.admin.unlink()
        monitor = WorkerMonitor(site.haproxy, states, bool, bool)
        assert [await monitor._reconcile(is_full=True) for _ in range(2)] == [False, False]
        assert caplog.messages.count("cannot set drained servers") == 1


async def _is_drained(site: HAProxySite) -> bool:
    return await drained(site) == ["a"]


async def test_reload_waits_for_old_workers_but_not_for_ever(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    config = msgspec.structs.replace(QUICK, max_old_workers=1, max_old_workers_wait=1.0, mode=Mode.RELOAD)
    gate = Gate()
    async with web_servers("a", gate=gate) as ports, site.running(site.content(ports)):
        load = Load(LoadTarget(HOST, site.port))
        async with trio.open_nursery() as nursery, applying(site, config) as applier:
            nursery.start_soon(partial(load.run_client, keep_alive=True))
            await eventually_async(lambda: gate.requests)  # this request keeps its worker running
            load.stop()
            for port in (1, 2):
                content, began = site.content({**ports, "b": port}), trio.current_time()
                applier.want(desired(content, "change"))
                await runs(site, content)
            assert trio.current_time() >= began + config.max_old_workers_wait
            assert "reload waits for old workers" in caplog.text
            gate.open()
        assert load.tally.failures == {}


async def test_crash_of_haproxy_is_survived(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content) as supervisor, applying(site) as applier:
        applier.want(desired(content, "start"))
        await eventually_async(lambda: (site.directory / ".lb.good").exists())
        os.kill((await site.haproxy.master.processes()).master, signal.SIGKILL)
        await eventually_async(lambda: supervisor.starts == 2)
        await eventually_async(site.haproxy.identity)
        await full_rounds(applier, 1)
        await eventually_async(lambda: applier.status.problem == "")
        await runs(site, content)
