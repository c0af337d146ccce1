"""A step that times out on a busy machine is repeated soon, and causes no reload."""

import os
import signal

import pytest

from lb.haproxy.api.client import HAProxy
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.next_action import ApplierState, Reload, Wait, next_action
from lb.haproxy.sync.status import Blocker
from tests.integration.lb.haproxy.sync.applier_harness import QUICK, applying, desired, runs, sync_target

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


@pytest.mark.parametrize(("resumes", "action"), [(True, Wait(Blocker.SLOW_WORKER, 1.0)), (False, Reload())])
async def test_a_worker_is_reloaded_only_if_it_stays_unresponsive(site, monkeypatch, resumes, action):
    content = site.content({"a": 1})
    async with site.running(content):
        worker = (await site.haproxy.identity()).pid

        class ResumingHAProxy(HAProxy):
            async def is_hung(self):
                if resumes:
                    os.kill(worker, signal.SIGCONT)
                return await super().is_hung()

        monkeypatch.setattr("lb.haproxy.api.client.HUNG_TIMEOUT", 60.0 if resumes else 0.1)
        site.haproxy = ResumingHAProxy(site.sockets, runtime_timeout=0.1)
        os.kill(worker, signal.SIGSTOP)
        try:
            observed = await sync_target(site).observe(parse_config(content), QUICK)
        finally:
            os.kill(worker, signal.SIGCONT)
        assert next_action(content, observed, ApplierState(), QUICK) == action


async def test_a_validation_that_timed_out_is_repeated_long_before_a_rejection_would_be(site):
    content, newer = site.content({"a": 1}), site.content({"a": 1, "b": 2})
    marker = site.directory / "was-slow"
    slow_once = Validator(("sh", "-c", f"[ -e {marker} ] || {{ touch {marker}; sleep 600; }}", "{file}"), 0.5)
    async with site.running(content), applying(site, validator=slow_once) as applier:
        applier.want(desired(newer, "b joined"))
        await runs(site, newer)
    assert marker.exists()
