"""Runs a load balancer whose agent settings a test can choose, and talks to its control socket."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest
import trio

from gossip.agent.agent import EXIT_LEFT
from lb.cli.api_client import request_balancer
from lb.daemon.daemon import open_daemon
from lb.daemon.reloads import SettingsSource
from lb.settings.loader import DEFAULT_TAGS, Settings
from tests.integration.lb.run_harness import Balanced, agent_config, lb_config
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually_async


@asynccontextmanager
async def running(site: HAProxySite, source: SettingsSource, *tasks) -> AsyncIterator[Balanced]:
    """Run a load balancer with the settings from `source`, and stop its HAProxy afterwards."""
    async with open_daemon(source.load({}), source) as daemon:
        try:
            async with trio.open_nursery() as nursery:
                scene = Balanced(site, nursery)
                scene.balancer = daemon
                scene.agent = await nursery.start(partial(daemon.run, tasks, handle_signals=False))
                yield scene
                nursery.cancel_scope.cancel()
        finally:
            await daemon.end(EXIT_LEFT)


def second_site(first: HAProxySite) -> HAProxySite:
    (first.directory / "2").mkdir()
    return HAProxySite(first.directory / "2")


@asynccontextmanager
async def second_balancer(first: Balanced, site: HAProxySite, **more: object) -> AsyncIterator[Balanced]:
    """Run the load balancer lb-2 in the cluster of `first`."""
    agent = agent_config("lb-2", DEFAULT_TAGS, str(first.agent.driver.transport.address))
    settings = Settings(agent, lb_config(site, **more))
    async with running(site, SettingsSource(lambda _: settings)) as scene:
        await eventually_async(lambda: len(first.agent.members()) == len(scene.agent.members()) > 1)
        yield scene


async def request(site: HAProxySite, path: str = "/v1/status", method: str = "GET") -> dict[str, Any]:
    """Send a request to the control socket, as the commands do."""
    await eventually_async(site.config.with_name(".lb.control").exists)
    flags = {"config_path": str(site.config)}
    return await trio.to_thread.run_sync(request_balancer, flags, None, path, method)


async def wait_for_polls(scene: Balanced, count: int) -> None:
    """Make the load balancer poll HAProxy `count` times in quick succession."""
    for _ in range(count):
        await scene.balancer._haproxy.observer.next_view(0.05)


def records(caplog: pytest.LogCaptureFixture, message: str) -> list[logging.LogRecord]:
    """Return the log records whose message begins with `message`."""
    return [record for record in caplog.records if record.getMessage().startswith(message)]
