"""Whatever has gone wrong before, HAProxy has exactly the policy's servers within `APPLY_TIME`.

Each seed generates joins, leaves, crashes, edits, a full disk and restarts for a whole load balancer with its
default timing. The same steps run against a model of HAProxy on a virtual clock, and against the real one.
On the virtual clock, a seed also fixes the agents' random choices, but not the order in which threads finish.
"""

import errno
import logging
import os
import socket
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from random import Random

import pytest
import trio
from msgspec.structs import replace

from gossip.agent import service, startup
from gossip.agent.node import join
from gossip.errors import GossipError
from lb.daemon.daemon import open_daemon
from lb.daemon.reloads import SettingsSource
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.settings.loader import DEFAULT_TAGS, Settings, load_lb_config
from tests.integration.lb.run_harness import agent_config
from tests.support import haproxy_model
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.virtual_time import clock_that_waits_for_threads

log = logging.getLogger("steps")

GOSSIP_TIME = 60.0
"""Seconds after a step within which the policy's servers are the live members."""
APPLY_TIME = 10.0
"""Seconds from then on. A reload may have to wait for ``min_reload_interval``."""
POLL_INTERVAL = 0.25
STEPS_PER_RUN = 20
QUICK_SEEDS = (0, 1, 3, 20, 55)
"""The seeds that ``make test`` runs. Each has found a fault."""
MAX_MEMBERS = 5
FIRST_MEMBER = "m0"
"""The seed of the others. It stays, so that the policy has no reason to keep a last server."""

GLOBAL_LINES = {
    "valid_edit": "maxconn {number}",
    "rejected_edit": f"{haproxy_model.UNKNOWN_KEYWORD} {{number}}",
    "edit_that_fails_the_reload": f"stats socket {haproxy_model.MISSING_DIRECTORY}/{{number}}",
}
MEMBERSHIP = ("join", "join", "leave", "crash")
FAULTS = (*GLOBAL_LINES, "fill_disk", "free_disk", "restart_haproxy", "restart_balancer")
OWN_FILE = """\
global
    maxconn 100
    stats socket {site.sockets.admin} level admin
defaults
    mode http
    timeout connect 4s
listen web
    bind {host}:{site.port}
    server own {host}:1 check
"""


def generate(seed):
    """Return steps, each with whether the next one waits for the servers. A run has only some of the faults.

    With all faults in every run, one fault would usually repair the state that another has left.
    """
    rng = Random(seed)
    faults = rng.sample(FAULTS, rng.randint(2, len(FAULTS)))
    steps = (rng.choice(rng.choice((MEMBERSHIP, faults))) for _ in range(STEPS_PER_RUN))
    return [(step, rng.random() < 0.7) for step in steps] + [("join", True)]


class Program:
    """Runs an async context manager in its own task, so that it can be stopped at any time."""

    def __init__(self, nursery, open_context):
        self._nursery, self._open_context = nursery, open_context

    async def start(self):
        self._scope, self._ended = trio.CancelScope(), trio.Event()
        self.value = await self._nursery.start(self._run)

    async def _run(self, task_status):
        with self._scope:
            async with self._open_context() as value:
                task_status.started(value)
                await trio.sleep_forever()
        self._ended.set()

    async def kill(self):
        self._scope.cancel()
        await self._ended.wait()


class Scene:
    """A load balancer, its HAProxy and its members. The public methods without arguments are the steps."""

    def __init__(self, site, nursery, open_haproxy, *, is_user_managed):
        self._site, self._nursery, self._is_user_managed = site, nursery, is_user_managed
        self._members, self._listening, self._joins = {}, set(), 0
        self._seed, self._balancer_address = f"{HOST}:{free_port()}", f"{HOST}:{free_port()}"
        self._global_line, self._edits = "maxconn 100", 0
        self._haproxy = Program(nursery, partial(open_haproxy, site, self._listening))
        self._balancer = Program(nursery, self._running_balancer)
        self.is_disk_full = False

    async def start(self):
        if self._is_user_managed:
            self._site.config.write_text(OWN_FILE.format(site=self._site, host=HOST))
        await self.join()
        await self._balancer.start()
        await self._haproxy.start()

    def _agent_config(self, name, tags, bind):
        return replace(agent_config(name, tags, self._seed), profile="lan", bind=bind)

    def _settings(self, _flags=None):
        site = self._site
        flags = {
            "config_path": str(site.config),
            "master_socket": str(site.sockets.master),
            "admin_socket": str(site.sockets.admin),
            "validate_command": haproxy_model.VALIDATE_COMMAND,
            "validate_timeout": 60,
        }
        if self._is_user_managed:
            flags["backends"] = ("web",)
        else:
            flags |= {"listen": (f"{HOST}:{site.port}",), "stats_bind": ""}
        config = load_lb_config(flags, None, {})
        if not self._is_user_managed:
            config = replace(config, haproxy=replace(config.haproxy, global_lines=(self._global_line,)))
        return Settings(self._agent_config("lb", DEFAULT_TAGS, self._balancer_address), config)

    @asynccontextmanager
    async def _running_balancer(self):
        source = SettingsSource(self._settings)
        async with open_daemon(self._settings(), source) as daemon, trio.open_nursery() as nursery:
            self._agent = await nursery.start(partial(daemon.run, handle_signals=False))
            yield daemon

    @asynccontextmanager
    async def _running_member(self, name):
        with socket.create_server((HOST, 0), backlog=4096) as server:
            port, bind = server.getsockname()[1], self._seed if name == FIRST_MEMBER else f"{HOST}:0"
            config = self._agent_config(name, {"role": "backend", "port": str(port)}, bind)
            self._listening.add(port)
            try:
                async with trio.open_nursery() as nursery:
                    yield await nursery.start(partial(service.run, config, handle_signals=False))
            finally:
                self._listening.remove(port)

    async def join(self):
        if len(self._members) == MAX_MEMBERS:
            await self.leave()
        name, self._joins = f"m{self._joins}", self._joins + 1
        self._members[name] = Program(self._nursery, partial(self._running_member, name))
        await self._members[name].start()

    async def leave(self):
        for member in self._pop_oldest():
            await member.value.leave()
            await member.kill()

    async def crash(self):
        for member in self._pop_oldest():
            await member.kill()

    def _pop_oldest(self):
        return [self._members.pop(name) for name in list(self._members)[1:2]]

    async def fill_disk(self):
        self.is_disk_full = True

    async def free_disk(self):
        self.is_disk_full = False

    async def restart_haproxy(self):
        # Each retry of a failed reload briefly writes a file with which HAProxy could not start.
        may_retry = not haproxy_model.can_load(self._global_line) and not self._is_user_managed
        async with self._balancer.value._core.applier._round_lock if may_retry else nullcontext():
            if haproxy_model.can_load(self._site.config.read_text()):
                await self._haproxy.kill()
                await self._haproxy.start()

    async def restart_balancer(self):
        await self._balancer.kill()
        await self._balancer.start()

    async def take(self, step):
        if step not in GLOBAL_LINES:
            await getattr(self, step)()
        elif not self.is_disk_full:
            self._edits += 1
            await self._edit(GLOBAL_LINES[step].format(number=100 + self._edits))

    async def _edit(self, line):
        """Replace the global line. In a user-managed file, also remove the operator's ``server`` line."""
        before, self._global_line = self._global_line, line
        if not self._is_user_managed:
            with suppress(GossipError):
                await self._agent.reloader.reload()
            return
        lines = self._site.config.read_text().replace(before, line).splitlines(keepends=True)
        edited = self._site.config.with_suffix(".new")
        edited.write_text("".join(each for each in lines if "server own" not in each))
        edited.replace(self._site.config)

    async def _planned(self):
        decisions = self._balancer.value._controller.decisions
        return {each.member: "UP" for each in decisions.plan.servers if each.key not in decisions.draining}

    async def _in_haproxy(self):
        """Return the health of each member's server that is neither drained nor in maintenance."""
        try:
            table = await CommandSocket(self._site.sockets.admin).ask("show servers state web")
        except HAProxyError as error:
            return str(error)
        rows = [line.split() for line in table.strip().splitlines()[2:]]
        ready = [row for row in rows if row[6] == "0" and row[3] != "own"]
        return {row[3]: "DOWN" if row[5] == "0" else "UP" for row in ready}

    async def check(self):
        expected = dict.fromkeys(self._members, "UP")
        planned = await _reach(expected, self._planned, GOSSIP_TIME)
        assert planned == expected, f"the policy has {planned}"
        applied = await _reach(expected, self._in_haproxy, APPLY_TIME)
        assert applied == planned, f"HAProxy has {applied} instead of {planned}"


async def _reach(expected, read, seconds):
    """Poll `read` until it returns `expected`, for at most `seconds`. Return the last result."""
    deadline = trio.current_time() + seconds
    while True:
        found = await read()
        if found == expected or trio.current_time() >= deadline:
            return found
        await trio.sleep(POLL_INTERVAL)


def model_haproxy(site, listening):
    return haproxy_model.running_model(site.config, site.sockets.master, site.sockets.admin, listening)


@asynccontextmanager
async def real_haproxy(site, _listening):
    supervisor = site.supervisor()
    async with trio.open_nursery() as nursery:
        await nursery.start(supervisor.run)
        try:
            await site.haproxy.wait_ready()
            yield
        finally:
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                await supervisor.stop()


async def play(seed, directory, open_haproxy, monkeypatch):
    """Take the steps of `seed`. An odd seed has a user-managed haproxy.cfg."""
    fdopen = os.fdopen

    def open_unless_full(fd, mode="r", *arguments, **options):
        if scene.is_disk_full and "w" in mode:
            os.close(fd)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return fdopen(fd, mode, *arguments, **options)

    async with trio.open_nursery() as nursery:
        scene = Scene(HAProxySite(directory), nursery, open_haproxy, is_user_managed=seed % 2 == 1)
        monkeypatch.setattr(os, "fdopen", open_unless_full)
        await scene.start()
        await scene.check()
        for step, waits in generate(seed):
            log.warning("%.1f s: %s", trio.current_time(), step)  # pytest shows the log of a run that fails
            await scene.take(step)
            if waits:
                await scene.check()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=() if seed in QUICK_SEEDS else pytest.mark.soak) for seed in range(400)]
)
def test_model_of_haproxy_gets_the_servers_of_the_policy(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)  # no step cuts the power
    agent_seeds = Random(seed)
    for module in (startup, join):
        monkeypatch.setattr(module, "Random", lambda: Random(agent_seeds.random()))
    clock = clock_that_waits_for_threads(monkeypatch)
    trio.run(play, seed, tmp_path, model_haproxy, monkeypatch, clock=clock)


@pytest.mark.soak
@pytest.mark.haproxy
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", range(20))
def test_real_haproxy_gets_the_servers_of_the_policy(seed, tmp_path, monkeypatch):
    trio.run(play, seed, tmp_path, real_haproxy, monkeypatch)
