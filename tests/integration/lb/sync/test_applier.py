"""From a file to a worker that runs it, with a real HAProxy; and what happens when that does not work."""

import os
import re
import signal
import socket
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio

from lb.demo.load import Load, LoadTarget
from lb.haproxy.config.parser import ServerName, configured_servers
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.applier import MAX_REASON_LENGTH, ApplierSettings, DesiredConfig
from lb.haproxy.sync.runtime_update import Mode
from tests.integration.lb.log_events import logged, messages, reasons
from tests.integration.lb.sync.applier_harness import (
    QUICK,
    applying,
    make_applier,
    runs,
    sync_target,
)
from tests.support.real_haproxy import HOST, Gate, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_goal_is_swapped_in_reloaded_and_kept_as_good(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    old, new = site.content({"a": 1}), site.content({"a": 2, "b": 3})
    async with site.running(old), applying(site) as applier:
        applier.want(DesiredConfig(new, "b joined", 0.5))
        await runs(site, new)
        await eventually_async(lambda: logged(caplog, "lb.swap"))
        assert (site.directory / ".lb.good").read_bytes() == new
    swap = logged(caplog, "lb.swap")[0]
    assert (swap.added, swap.removed, swap.changed, swap.reason) == (1, 0, 1, "b joined")
    assert applier.swaps == 1
    assert applier.problem == ""


async def test_goal_that_is_fulfilled_already_changes_nothing(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        before = await site.haproxy.master.processes()
        applier.want(DesiredConfig(content, "start"))
        await eventually_async(lambda: (site.directory / ".lb.good").exists())
        assert await site.haproxy.master.processes() == before
        assert applier.swaps == 0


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
        applier.want(DesiredConfig(contents[0], "first"))
        await runs(site, contents[0])
        for number, content in enumerate(contents[1:]):
            applier.want(DesiredConfig(content, f"more {number}"))
            await trio.sleep(0.01)
        await eventually_async(lambda: site.config.read_bytes() == contents[-1])
        applier.reconfigure(config)
        await runs(site, contents[-1])
        assert trio.current_time() >= began + config.min_reload_interval
        await eventually_async(lambda: len(logged(caplog, "lb.swap")) == 2)
    assert reasons(caplog, "lb.swap") == ["first", "more 0; more 1; more 2; more 3"]


@pytest.mark.parametrize("excess", [0, 1])
async def test_reasons_of_goals_that_wait_are_bounded(site: HAProxySite, excess: int) -> None:
    applier = make_applier(sync_target(site))
    applier.want(DesiredConfig(b"", "x" * (MAX_REASON_LENGTH - 3 + excess)))
    applier.want(DesiredConfig(b"", "y"))
    assert applier.desired is not None
    assert len(applier.desired.reason) == MAX_REASON_LENGTH
    assert applier.desired.reason.endswith("y") is (excess == 0)


async def test_invalid_configuration_leaves_file_and_worker_and_says_why(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    old = site.content({"a": 1})
    async with site.running(old), applying(site) as applier:
        worker = (await site.haproxy.master.processes()).worker
        applier.want(DesiredConfig(site.content({"b": 1}).replace(b"mode http", b"mode htpp"), "typo"))
        await eventually_async(lambda: applier.rejected is not None)
        assert "unknown proxy mode 'htpp'" in applier.problem
        assert site.config.read_bytes() == old
        await trio.sleep(0.5)  # several reconciliations later it was not tried again
        assert (await site.haproxy.master.processes()).worker == worker
        assert len(logged(caplog, "lb.refused")) == 1
        good = site.content({"c": 1})
        applier.want(DesiredConfig(good, "corrected"))
        await runs(site, good)
        await eventually_async(lambda: applier.rejected is None and applier.problem == "")


async def test_refused_content_is_tried_again_with_growing_pauses(site: HAProxySite) -> None:
    config = msgspec.structs.replace(QUICK, retry_delay=0.2, max_retry_delay=0.4)
    accepts = site.directory / "accepts"
    validator = Validator(
        ("sh", "-c", f'test -e {accepts} || {{ echo "[ALERT] not yet"; exit 1; }}', "{file}")
    )
    old, new = site.content({}), site.content({"a": 1})
    async with site.running(old), applying(site, config, validator) as applier:
        began = trio.current_time()
        applier.want(DesiredConfig(new, "try"))
        await eventually_async(lambda: applier.rejected is not None and applier.rejected.attempts == 3)
        assert trio.current_time() >= began + 0.2 + 0.4
        assert applier.rejected is not None
        assert applier.rejected.retry_at <= trio.current_time() + 0.4
        accepts.touch()
        await runs(site, new)


FAILS_CHECK = {
    "parse error": (b"mode http", b"mood http"),
    "unknown backend": (b"default_backend web", b"default_backend wob"),
    "duplicate id": (b"id 1042540566", b"id 1251442962"),
    "cut in the middle of a line": (b" check\n", b" che"),
    "everything gone": (b"", b""),
}


@pytest.mark.parametrize("case", FAILS_CHECK)
async def test_content_that_haproxy_refuses_changes_nothing(site: HAProxySite, case: str) -> None:
    old, new = site.content({"a": 1}), site.content({"a": 1, "b": 2})
    bad = new.replace(*FAILS_CHECK[case]) if any(FAILS_CHECK[case]) else b""
    async with site.running(old), applying(site) as applier:
        before = await site.haproxy.master.processes()
        applier.want(DesiredConfig(bad, case))
        await eventually_async(lambda: applier.problem.startswith("configuration rejected: "))
        assert site.config.read_bytes() == old
        assert await site.haproxy.master.processes() == before


async def test_listener_that_cannot_be_had_costs_no_reload(site: HAProxySite) -> None:
    old = site.content({"a": 1})
    with socket.socket() as taken:
        taken.bind((HOST, 0))
        taken.listen()
        busy = f"bind {HOST}:{taken.getsockname()[1]}".encode()
        async with site.running(old), applying(site) as applier:
            before = await site.haproxy.master.processes()
            for addition, words in (
                (busy, "address already in use"),
                (b"bind 203.0.113.7:80", "cannot assign"),
            ):
                bad = old.replace(b"    bind", b"    " + addition + b"\n    bind")
                assert Validator().check(_written(site, bad), shown_as=site.config) is None
                applier.want(DesiredConfig(bad, "listen"))
                await eventually_async(lambda words=words: words in applier.problem)
            assert site.config.read_bytes() == old
            assert await site.haproxy.master.processes() == before


async def test_repaired_cause_is_tried_at_once_when_the_settings_are_reloaded(site: HAProxySite) -> None:
    old = site.content({"a": 1})
    async with site.running(old), applying(site) as applier:
        with socket.socket() as taken:
            taken.bind((HOST, 0))
            taken.listen()
            new = f"    bind {HOST}:{taken.getsockname()[1]}\n    bind".encode()
            applier.want(DesiredConfig(wanted := old.replace(b"    bind", new), "listen"))
            await eventually_async(lambda: applier.rejected is not None)
        applier.reconfigure(QUICK)  # by itself it would wait for five minutes
        await runs(site, wanted)


# What `haproxy -c` lets pass and a reload does not take.
PASSES_CHECK = {
    "too many connections": (b"    setenv", b"    maxconn 1000000\n    setenv"),
    "socket in a missing directory": (b"    setenv", b"    stats socket /no/such/dir/s\n    setenv"),
}


@pytest.mark.parametrize("case", PASSES_CHECK)
async def test_configuration_that_only_fails_at_reload_is_rolled_back(
    site: HAProxySite, case: str, caplog: pytest.LogCaptureFixture
) -> None:
    old = site.content({"a": 1})
    bad = site.content({"a": 1, "b": 2}).replace(*PASSES_CHECK[case])
    assert Validator().check(_written(site, bad), shown_as=site.config) is None
    async with AsyncExitStack() as stack:
        supervisor = await stack.enter_async_context(site.running(old))
        applier = await stack.enter_async_context(applying(site, explain=lambda: supervisor.last_alert))
        applier.want(DesiredConfig(old, "start"))
        await eventually_async(lambda: (site.directory / ".lb.good").exists())
        worker = (await site.haproxy.master.processes()).worker
        applier.want(DesiredConfig(bad, case))
        await eventually_async(lambda: logged(caplog, "lb.rollback"))
        assert re.search(r"could not start a worker|refused to reload", applier.problem)
        assert "haproxy says:" in applier.problem
        assert site.config.read_text().replace(PASSES_CHECK[case][1].decode(), "") == site.config.read_text()
        assert [p.name.server for p in configured_servers(site.config.read_bytes())] == ["a", "b"], (
            "by commands"
        )
        assert (await site.haproxy.master.processes()).worker == worker


def _written(site: HAProxySite, content: bytes) -> Path:
    path = site.directory / "candidate"
    path.write_bytes(content)
    return path


async def test_first_file_that_does_not_work_goes_back_to_what_was_there(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    old = site.content({})
    bad = site.content({"a": 1}).replace(*PASSES_CHECK["too many connections"])
    async with site.running(old), applying(site) as applier:
        applier.want(DesiredConfig(bad, "first"))
        await eventually_async(lambda: logged(caplog, "lb.rollback"))
        assert b"maxconn" not in site.config.read_bytes()
        assert [p.name.server for p in configured_servers(site.config.read_bytes())] == ["a"], "by commands"


async def test_rollback_that_is_impossible_raises_an_alarm(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    old = site.content({})
    bad = site.content({"a": 1}).replace(*PASSES_CHECK["too many connections"])
    async with site.running(old), applying(site) as applier:
        site.config.write_bytes(bad)
        applier.want(DesiredConfig(bad, "found"))
        await eventually_async(lambda: messages(caplog, "lb.alarm") == ["nothing to roll back to"])
        assert await site.haproxy.describe_mismatch(old) == ""


async def test_last_known_good_that_became_invalid_raises_an_alarm(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    old = site.content({})
    bad = old.replace(*PASSES_CHECK["too many connections"])
    (site.directory / ".lb.good").write_bytes(b"nonsense\n")
    async with site.running(old), applying(site) as applier:
        applier.want(DesiredConfig(bad, "first"))
        await eventually_async(lambda: messages(caplog, "lb.alarm") == ["rollback failed"])


async def test_without_haproxy_the_file_is_kept_right_and_a_late_haproxy_gets_it(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    content, newer = site.content({"a": 1}), site.content({"a": 2})
    async with applying(site) as applier:
        applier.want(DesiredConfig(content, "start"))
        await eventually_async(site.config.exists)
        assert site.config.read_bytes() == content
        await eventually_async(lambda: "no such socket" in applier.problem)
        async with site.running(content):
            await eventually_async(lambda: applier.problem == "")
            applier.want(DesiredConfig(newer, "change"))
            await runs(site, newer)


async def test_file_that_cannot_be_written_is_reported(site: HAProxySite) -> None:
    async with site.running(site.content({})), applying(site) as applier:
        site.config.unlink()
        site.config.mkdir()
        applier.want(DesiredConfig(site.content({"a": 1}), "change"))
        await eventually_async(lambda: "cannot read" in applier.problem)


async def test_file_changed_by_hand_is_put_right(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        applier.want(DesiredConfig(content, "start"))
        await eventually_async(lambda: (site.directory / ".lb.good").exists())
        site.config.write_bytes(b"# edited\n" + content)
        await eventually_async(lambda: site.config.read_bytes() == content)


async def test_worker_with_something_else_is_reloaded(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        applier.want(DesiredConfig(content, "start"))
        await eventually_async(lambda: (site.directory / ".lb.good").exists())
        await site.haproxy.runtime._socket.ask("set server web/a state maint")
        await site.haproxy.runtime._socket.ask("del server web/a")
        await runs(site, content)


async def test_drained_servers_are_set_at_once_and_again_in_a_new_worker(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Slow goals and rounds, so that nothing but the drain itself can be at work.
    monkeypatch.setattr("lb.haproxy.sync.worker_monitor.POLL_INTERVAL", 300.0)
    slow = ApplierSettings()
    old = site.content({"a": 1, "b": 2})
    async with site.running(old), applying(site, slow) as applier:
        applier._target.admin_states.drain({ServerName("web", "a")})

        async def drained() -> list[str]:
            return [r.address.name.server for r in await site.haproxy.runtime.servers() if r.is_drained]

        async def only_a() -> bool:
            return await drained() == ["a"]

        await eventually_async(only_a)
        await eventually_async(lambda: " a " in site.sockets.state_file.read_text())
        site.haproxy.truncate_state_file()  # as with a configuration that loads no state file
        await site.haproxy.master.reload(trio.current_time() + 20)
        await eventually_async(only_a)
        applier._target.admin_states.drain(set())

        async def nobody() -> bool:
            return await drained() == []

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


async def _is_drained(site: HAProxySite) -> bool:
    return all(row.is_drained for row in await site.haproxy.runtime.servers())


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
                applier.want(DesiredConfig(content, "change"))
                await runs(site, content)
            assert trio.current_time() >= began + config.max_old_workers_wait
            assert "reload waits for old workers" in caplog.text
            gate.open()
        assert load.tally.failures == {}


async def test_crash_of_haproxy_is_survived(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        applier.want(DesiredConfig(content, "start"))
        await eventually_async(lambda: (site.directory / ".lb.good").exists())
        os.kill((await site.haproxy.master.processes()).master, signal.SIGKILL)
        await eventually_async(lambda: applier.problem)
        await eventually_async(lambda: applier.problem == "")
        applier.check_now()
        await runs(site, content)
