"""Released versions and the current version share a cluster, and reuse each other's files and HAProxy."""

import json
import signal
import socket
from pathlib import Path

import pytest

from tests.compat.versions import GOSSIP, agree, change_tags_and_query, program_of, replace
from tests.support import forked
from tests.support.agents import OURS, Agent, agents, free_block
from tests.support.deploy_site import Client
from tests.support.lb_cluster import BALANCER, TIMEOUT, BalancedSite, balanced_site
from tests.support.waiting import eventually

RELEASED = ("931629c", "81c6da5", "432d58f", "2a400aa")
OLD_KEY, NEW_KEY = "AAECAwQFBgcICQoLDA0ODw==", "QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE="

pytestmark = pytest.mark.timeout(180)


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
    first, second, third, fourth = (program_of(version, tmp_path / version) for version in RELEASED)
    with agents(tmp_path) as cluster:
        running = [
            cluster.start(program, name, *options(tmp_path, name))
            for name, program in (("web-1", first), ("web-2", second))
        ]
        assert running[1].run("join", f"{running[0].host}:7946").returncode == 0
        steps = [(OURS, 0), (third, 1), (first, 0), (OURS, 1), (fourth, 0), (OURS, 0), (second, 1)]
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


OWNERS_FILE = """global
    stats socket {folder}/a mode 600 level admin expose-fd listeners
defaults
    mode http
    timeout connect 2s
    timeout client 30s
    timeout server 30s
frontend site
    bind {address}
    default_backend web
backend web
"""


def maintain(admin_socket: Path, server: str) -> None:
    """Put a server into maintenance directly through HAProxy's socket."""
    with socket.socket(socket.AF_UNIX) as admin:
        admin.connect(str(admin_socket))
        admin.sendall(f"set server web/{server} state maint\n".encode())
        assert admin.recv(100) == b"\n"


def take_over(site: BalancedSite, program: tuple[str, ...], **states: str) -> None:
    """Switch to another version, and wait until HAProxy runs its configuration with these `states`."""
    site.program = program
    site.restart_balancer()
    settle(site, **states)


def settle(site: BalancedSite, **states: str) -> None:
    """Wait until HAProxy runs the load balancer's configuration and the servers have these `states`."""
    ask = [*site.program, "status", "--format=json", f"--config-path={site.folder / 'haproxy.cfg'}"]
    wanted = {name.replace("_", "-"): state for name, state in states.items()}

    def agrees() -> bool:
        done = forked.run(ask, 60)
        told = json.loads(done.stdout) if done.stdout else {"digests": {}, "servers": []}
        found = {row["member"]: row["haproxy"] for row in told["servers"]}
        return len(set(told["digests"].values())) == 1 and found == wanted

    eventually(agrees, TIMEOUT, f"file, worker and plan to agree on {wanted}")


@pytest.mark.haproxy
@pytest.mark.parametrize("version", RELEASED[1:])
@pytest.mark.parametrize("is_owners", [False, True], ids=["generated file", "user-managed file"])
def test_a_balancer_is_upgraded_and_rolled_back_under_load(
    version: str, is_owners: bool, tmp_path: Path
) -> None:
    """No request fails, and a server stays in maintenance even if it is absent during the switch."""
    folder, address = tmp_path / "site", f"{free_block()}.1:8080"
    folder.mkdir()
    (folder / "index.html").write_text("it works")
    flags: dict[str, str | None] = {"listen": address}
    if is_owners:
        (folder / "haproxy.cfg").write_text(OWNERS_FILE.format(folder=folder, address=address))
        flags = {"listen": None, "stats-bind": None, "backend": "web"}
    released = program_of(version, tmp_path / "released", "lb")
    with balanced_site(folder, released, flags) as site:
        for name in ("web-1", "web-2", "web-3"):
            site.start(name)
        settle(site, web_1="UP", web_2="UP", web_3="UP")
        maintain(folder / "a", "web-3")
        with Client(f"http://{address}/") as client:
            take_over(site, BALANCER, web_1="UP", web_2="UP", web_3="MAINT")
            site.agents["web-3"].terminate()
            eventually(lambda: "web-3" not in site.in_haproxy(), TIMEOUT, "web-3 to be gone")
            site.kill("web-3")
            take_over(site, released, web_1="UP", web_2="UP")
            site.start("web-3")
            settle(site, web_1="UP", web_2="UP", web_3="MAINT")
    assert client.answers
    assert client.failures == []


@pytest.mark.haproxy
@pytest.mark.parametrize("version", RELEASED[1:])
def test_balancers_of_two_versions_drain_a_server_together(version: str, tmp_path: Path) -> None:
    folder = tmp_path / "site"
    folder.mkdir()
    released = program_of(version, tmp_path / "released", "lb")
    with balanced_site(folder, released) as site:
        for name in ("web-1", "web-2"):
            site.start(name)
        site.program = BALANCER
        config = site.add_balancer()
        eventually(lambda: len(site.in_haproxy()) == 2, TIMEOUT, "both servers")
        drain = [*BALANCER, "drain", "web-2", f"--config-path={config}"]

        def is_done_by_both() -> bool:
            done = forked.run(drain, 60)
            both = "web-2 gets no new requests at lb-2\nthe result for web-2 is unknown at lb-1: it accepted"
            return done.returncode == 0 and done.stdout.startswith(both)

        eventually(is_done_by_both, TIMEOUT, "the newcomer to answer, and to know the other")
        eventually(lambda: site.in_haproxy() == {"web-1": "UP", "web-2": "DRAIN"}, TIMEOUT, "the drain")

        done = forked.run([*released, "undrain", "web-2", f"--config-path={folder / 'haproxy.cfg'}"], 60)
        assert (done.returncode, done.stdout) == (0, "web-2 gets requests again at lb-1, lb-2\n")
        status = [*BALANCER, "status", f"--config-path={config}"]
        eventually(lambda: "DRAIN" not in forked.run(status, 60).stdout, TIMEOUT, "the undrain at lb-2")
