"""The last release and the current version share a cluster, and reuse each other's files and HAProxy."""

import json
import signal
from pathlib import Path

import pytest

from tests.compat.versions import GOSSIP, agree, change_tags_and_query, program_of, replace
from tests.support.agents import OURS, Agent, agents
from tests.support.load import Http, Traffic
from tests.support.releases import LAST_RELEASE
from tests.support.site import BALANCER, STATIC, TIMEOUT, Balancer, Site
from tests.support.waiting import eventually

OLD_KEY, NEW_KEY = "AAECAwQFBgcICQoLDA0ODw==", "QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE="

pytestmark = [pytest.mark.needs("history"), pytest.mark.timeout(180)]


def options(folder: Path, name: str) -> tuple[str, ...]:
    """Return the flags that make an agent persist all of its state."""
    ring = folder / f"{name}.keys"
    if not ring.exists():
        ring.write_text(f'["{OLD_KEY}"]')
    files = {
        "-keyring-file": ring,
        "-tags-file": folder / f"{name}.tags",
        "-snapshot": folder / f"{name}.snap",
    }
    return ("-profile=local", *(f"{flag}={path}" for flag, path in files.items()))


def change_key(agent: Agent) -> None:
    """Make all members use the new key and forget the old one."""
    for action, key in (("-install", NEW_KEY), ("-use", NEW_KEY), ("-remove", OLD_KEY)):
        done = agent.run("keys", action, key)
        assert done.returncode == 0, done.stdout + done.stderr


def test_a_cluster_agrees_at_every_step_of_an_upgrade_and_of_a_rollback(tmp_path: Path) -> None:
    released = program_of(LAST_RELEASE, tmp_path / "released")
    with agents(tmp_path) as cluster:
        running = [cluster.start(released, name, *options(tmp_path, name)) for name in ("web-1", "web-2")]
        assert running[1].run("join", f"{running[0].host}:7946").returncode == 0
        steps = [(OURS, 0), (OURS, 1), (released, 0), (released, 1)]
        for step, (program, number) in enumerate(steps):
            old, seed = running[number], running[number - 1]
            change_tags_and_query(old, running, step)
            ending = signal.SIGKILL if number else signal.SIGTERM
            flags = options(tmp_path, old.name)
            running[number] = replace(cluster, old, program, *flags, ending=ending, seed=seed)
            eventually(lambda: agree(running), GOSSIP, f"both to agree after step {step}")
            assert seed.members()[old.name].tags == {"step": str(step)}
            if step == 0:
                change_key(seed)


USER_CONFIG = """global
    stats socket {folder}/a mode 600 level admin expose-fd listeners
defaults
    mode http
    timeout connect 2s
    timeout client 30s
    timeout server 30s
frontend site
    bind {address}:8080
    default_backend web
backend web
"""
FLAGS = {"min-reload-interval": "0.5s"}
BY_ROLE = {"service": None, "tag": ["role=backend", "port=8000"]}


def switch(balancer: Balancer, program: tuple[str, ...], **states: str) -> None:
    """Switch to another version, and wait until HAProxy runs its configuration with these `states`."""
    balancer.program = program
    balancer.restart_daemon()
    settle(balancer, **states)


def settle(balancer: Balancer, **states: str) -> None:
    """Wait until HAProxy runs the load balancer's configuration and the servers have these `states`."""
    wanted = {name.replace("_", "-"): state for name, state in states.items()}

    def agrees() -> bool:
        if balancer.servers() != wanted:
            return False
        done = balancer.run(*balancer.program, "status", "--format=json", f"--config-path={balancer.config}")
        return bool(done.stdout) and len(set(json.loads(done.stdout)["digests"].values())) == 1

    eventually(agrees, TIMEOUT, balancer.status)


@pytest.mark.haproxy
@pytest.mark.parametrize("config", [None, USER_CONFIG], ids=["generated file", "user-managed file"])
def test_a_balancer_is_upgraded_and_rolled_back_under_load(site: Site, config: str | None) -> None:
    """No request fails, and a server stays in maintenance even if it is absent during the switch."""
    released = program_of(LAST_RELEASE, site.folder / "released", "lb")
    flags = {"backend": "web"} if config else FLAGS
    balancer = site.add_balancer(flags=flags, config=config, program=released)
    *_, third = site.add_hosts(3, BY_ROLE, application=STATIC)
    settle(balancer, web_1="UP", web_2="UP", web_3="UP")
    assert balancer.ask_haproxy("set server web/web-3 state maint") == "\n"
    with site.load([Traffic("GET", 50, Http())]) as load:
        switch(balancer, BALANCER, web_1="UP", web_2="UP", web_3="MAINT")
        third.stop_daemon()
        settle(balancer, web_1="UP", web_2="UP")
        switch(balancer, released, web_1="UP", web_2="UP")
        third.start_daemon()
        settle(balancer, web_1="UP", web_2="UP", web_3="MAINT")
    assert load.exchanges
    assert load.problems == {}


@pytest.mark.haproxy
def test_balancers_of_two_versions_drain_a_server_together(site: Site) -> None:
    released = program_of(LAST_RELEASE, site.folder / "released", "lb")
    old, new = site.add_balancer(flags=FLAGS, program=released), site.add_balancer(flags=FLAGS)
    site.add_hosts(2, BY_ROLE, application=STATIC)
    site.wait_until_idle()

    def is_accepted_by_both() -> bool:
        done = new.command("drain", "web-2")
        return done.returncode == 0 and "lb-1" in done.stdout and "lb-2" in done.stdout

    eventually(is_accepted_by_both, TIMEOUT, new.status)
    for balancer in (old, new):
        settle(balancer, web_1="UP", web_2="DRAIN")

    done = old.run(*released, "undrain", "web-2", f"--config-path={old.config}")
    assert (done.returncode, done.stdout) == (0, "web-2 gets requests again at lb-1, lb-2\n")
    settle(new, web_1="UP", web_2="UP")
