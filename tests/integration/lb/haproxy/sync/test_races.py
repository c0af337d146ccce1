"""What happens just before or during a round of the applier, with a real HAProxy."""

from contextlib import asynccontextmanager, closing

import pytest

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parser import renew_digest
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.applier import ApplierSettings
from lb.policy.view import ServerName, WorkerIdentity
from tests.integration.lb.haproxy.sync.applier_harness import desired, drained, make_applier, sync_target
from tests.integration.lb.log_events import logged

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SETTINGS = ApplierSettings(min_reload_interval=0.0, reconcile_interval=3000.0, retry_delay=300.0)
A, B = ServerName("web", "a"), ServerName("web", "b")


@asynccontextmanager
async def single_rounds(site, content):
    """Run HAProxy with `content`. Yield the applier's target, and a function that runs one round."""

    async def apply(wanted):
        applier.want(desired(wanted, "changed"))
        await applier._run_round()

    with closing(ConfigFile(site.config, Validator(("true", "{file}"), timeout=60))) as file:
        async with site.running(content):
            file.open()
            target = sync_target(site, file)
            applier = make_applier(target, SETTINGS)
            await apply(content)
            yield target, apply


async def test_operators_state_that_is_set_just_before_a_removal_returns_with_the_server(site):
    both = site.content({"a": 1, "b": 2})
    async with single_rounds(site, both) as (_, apply):
        await site.haproxy.runtime.set_states([B], AdminState.DRAIN)
        await apply(site.content({"a": 1}))
        await apply(both)
        assert (await site.haproxy.runtime.table()).states[B] is AdminState.DRAIN


async def test_drain_that_is_decided_during_an_update_is_in_effect_after_that_update(site, monkeypatch):
    ask = CommandSocket.ask

    async def decide_drain(commands, line, *more, **named):
        if "add server web/b" in line:
            target.admin_states.drain({A})
        return await ask(commands, line, *more, **named)

    async with single_rounds(site, site.content({"a": 1})) as (target, apply):
        monkeypatch.setattr(CommandSocket, "ask", decide_drain)
        await apply(site.content({"a": 1, "b": 2}))
        assert await drained(site) == ["a"]


async def test_reload_that_timed_out_is_retried_after_a_second(site, monkeypatch, mock_clock, caplog):
    mock_clock.rate = 1
    ask, content = CommandSocket.ask, site.content({"a": 1})

    async def lose_reload(commands, line, *more, **named):
        if line != "reload":
            return await ask(commands, line, *more, **named)
        mock_clock.jump(3600)
        return ""

    async with single_rounds(site, content) as (_, apply):
        monkeypatch.setattr(CommandSocket, "ask", lose_reload)
        await apply(renew_digest(content.replace(b"    setenv", b"    maxconn 77\n    setenv", 1)))
    (refusal,) = logged(caplog, "lb.refused")
    assert "did not start a new worker in time" in refusal.reason
    assert refusal.retry_in == 1.0


async def test_start_of_the_master_proves_nothing_about_an_unknown_or_another_worker(site):
    content = site.content({"a": 1})
    async with site.running(content):
        trust, worker = sync_target(site).running.trust, await site.haproxy.runtime.identity()
        assert not await trust.establish(content, None)
        assert not await trust.establish(content, WorkerIdentity(worker.pid + 1, started=0))
        trust.mark_broken(worker)
        assert not await trust.establish(content, None)
