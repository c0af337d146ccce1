"""Runs each recipe of docs/howto/deploy.md under requests that take up to 4 s. No request may fail.

These tests never sleep between steps, because each command returns only when every load balancer has reacted.
"""

import json
import logging
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from lb.demo.load import Tally
from tests.e2e.containers.build import build_host
from tests.e2e.containers.engine import ROOT, ComposeSite, Images, compose_command, docker, run
from tests.e2e.containers.hosts import Host, Hosts, hosts, play
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.rig import NEEDS_RIG, docker_host_in
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(1800)]

log = logging.getLogger(__name__)

ROUNDS = 10
RATE = 50.0
OTHERS = ("POST", "/", "50", "GET", "/?delay=4", "0.5", "POST", "/?delay=2", "1", "GET", "/blog", "10")
PORTS = {"shop": 8001, "blog": 8002}
ROLE_PORT = 8003
CONFIG = """
frontend www
    bind :80
    option idle-close-on-response
    use_backend blog if { path_beg /blog }
    default_backend shop
backend web
    balance roundrobin
backend shop
    balance roundrobin
backend blog
    balance roundrobin
"""
# With PIDFile and PrivateTmp, this unit would never finish starting if it had an ExecStartPost.
UNIT = """
[Service]
Environment=PORT={port}
ExecStart=/usr/bin/python3 /srv/{name}.py
KillSignal=SIGKILL
Restart=on-failure
RestartSec=1
PIDFile=/var/tmp/{name}.pid
PrivateTmp=yes
[Install]
WantedBy=multi-user.target
"""
DROP_IN = """
[Service]
PIDFile=
ExecStop=-+/usr/bin/gossip drain --service {name}
ExecStartPost=-+/usr/bin/gossip undrain --service {name}
TimeoutSec=240
"""
CRASH_ONCE = """
import os, runpy
if os.path.exists("/srv/crash"):
    os.remove("/srv/crash")
    raise SystemExit(1)
runpy.run_path("/srv/app.py", run_name="__main__")
"""
COMPOSE_BLOG = """
services:
  web:
    image: {image}
    entrypoint: [python3, /srv/app/app.py]
    healthcheck: {{disable: true}}
    labels: {{gossip.service: blog}}
"""
PSSH = "parallel-ssh -t 0 -i -H 'host-1 host-2'"

Load = Callable[[], AbstractContextManager[Tally]]


@pytest.fixture(scope="module")
def datacentre(images: Images, new_site: Callable[..., ComposeSite]) -> Iterator[Hosts]:
    image = images.build(
        "",
        *("--build-arg", f"HOST={build_host(images)}"),
        tag=f"{images.prefix}-ssh",
        file="tests/e2e/containers/ssh.Dockerfile",
        context="deploy/systemd",
    )
    with hosts(new_site().name, image) as made:
        yield made


def boot_server(datacentre: Hosts, images: Images, name: str, ports: dict[str, int], **tags: str) -> Host:
    """Boot a host with an agent and these applications. None of them shuts down gracefully."""
    host = datacentre.boot(name)
    docker("cp", str(ROOT / "images/web/app.py"), f"{host.id}:/srv/app.py")
    for service, port in ports.items():
        host.write(f"/srv/{service}.py", CRASH_ONCE)
        host.write(f"/etc/systemd/system/{service}.service", UNIT.format(name=service, port=port))
    host.sh(f"systemctl enable -q --now {' '.join(ports)}")
    variable = "GOSSIP_TAGS" if tags else "GOSSIP_SERVICES"
    settings = {
        variable: ",".join(f"{key}={value}" for key, value in (tags or ports).items()),
        "GOSSIP_RETRY_JOIN": "lb",
        "GOSSIP_RETRY_INTERVAL": "1s",
    }
    host.install("gossip-agent", "agent", settings, images.key.read_text().strip())
    return host


def servers_up(balancer: Host, backend: str) -> int:
    """Return how many servers of a backend are in rotation."""
    rows = json.loads(balancer.sh("gossip-lb status --format json || true"))["servers"]
    return sum(row["backend"] == backend and row["haproxy"].startswith("UP") for row in rows)


def wait_for_rotation(balancer: Host) -> None:
    eventually(lambda: all(servers_up(balancer, name) == 2 for name in PORTS), 60, "all servers are UP")


@pytest.fixture(scope="module")
def servers(datacentre: Hosts, images: Images) -> list[Host]:
    """Two hosts with two services each."""
    return [boot_server(datacentre, images, name, PORTS) for name in ("host-1", "host-2")]


@pytest.fixture(scope="module")
def balancer(datacentre: Hosts, servers: list[Host], images: Images) -> Host:
    """The load balancer's host. The operator also runs ssh on this host."""
    host = datacentre.boot("lb")
    host.sh(f"printf '%s' '{CONFIG}' >>/etc/haproxy/haproxy.cfg; systemctl enable -q --now haproxy")
    settings = {
        "GOSSIP_LB_BACKENDS": "web,shop,blog",
        "GOSSIP_RETRY_JOIN": "host-1",
        "GOSSIP_RETRY_INTERVAL": "1s",
    }
    host.install("gossip-lb", "lb", settings, images.key.read_text().strip())
    eventually(lambda: host.is_active("gossip-lb"), what="gossip-lb has started")
    return host


@pytest.fixture
def load(datacentre: Hosts, balancer: Host, images: Images) -> Load:
    """Return a context manager that sends requests, and asserts at its end that none has failed."""
    wait_for_rotation(balancer)

    @contextmanager
    def sending() -> Iterator[Tally]:
        with requests_within(datacentre.network, ("lb", 80), RATE, images, *OTHERS) as tally:
            yield tally
        log.info("%d requests, %d failed", tally.sent, tally.failed)
        assert tally.failed == 0, tally.failures
        assert tally.answered > RATE

    return sending


@pytest.fixture
def drain_units(servers: list[Host]) -> Iterator[None]:
    """Enable gossip-drain@.service for both services on both hosts."""
    for host in servers:
        host.sh("systemctl enable -q --now gossip-drain@shop gossip-drain@blog")
    yield
    for host in servers:
        host.sh("systemctl disable -q --now gossip-drain@shop gossip-drain@blog; gossip undrain")


@pytest.fixture
def drop_ins(servers: list[Host]) -> Iterator[None]:
    """Drain from inside the applications' units, as earlier versions of the manual recommended."""
    for host in servers:
        for name in PORTS:
            host.write(f"/etc/systemd/system/{name}.service.d/gossip.conf", DROP_IN.format(name=name))
        host.sh("systemctl daemon-reload")
    yield
    for host in servers:
        host.sh("rm /etc/systemd/system/*.service.d/gossip.conf; systemctl daemon-reload")


def pids(servers: list[Host]) -> set[tuple[str, int]]:
    """Return the process of the service shop on each host."""
    return {(host.id, host.pid("shop")) for host in servers}


@pytest.mark.parametrize("way", ["gossip deploy", "drop_ins"])
def test_ten_deploys_in_a_row_lose_no_request(
    balancer: Host, load: Load, way: str, request: pytest.FixtureRequest
) -> None:
    if way == "drop_ins":
        request.getfixturevalue(way)
    prefix = "gossip deploy --service $name --" if way == "gossip deploy" else ""
    loop = f"for host in host-1 host-2; do ssh $host {prefix} systemctl restart $name; done"
    with load():
        began = time.monotonic()
        for _ in range(ROUNDS):
            for name in PORTS:
                balancer.sh(f"name={name}; {loop}")
        log.info("%s: %.1f s a deploy", way, (time.monotonic() - began) / ROUNDS / 2 / len(PORTS))


def test_hosts_that_deploy_at_once_take_turns(servers: list[Host], balancer: Host, load: Load) -> None:
    before = pids(servers)
    with load():
        deploy = "gossip deploy --service shop --check /healthz --soak 5s -- systemctl restart shop"
        output = balancer.sh(f"{PSSH} {deploy}", timeout=120)
    log.info("%s", output)
    assert output.count("turn: waiting") >= 1
    assert output.count("done: shop deployed and in rotation at lb") == 2
    assert pids(servers).isdisjoint(before)


def test_bad_release_reaches_one_host_and_is_rolled_back(
    servers: list[Host], balancer: Host, load: Load
) -> None:
    for host in servers:
        host.write("/srv/v1", CRASH_ONCE)
        host.write("/srv/v2", "raise SystemExit(1)")
        host.write("/srv/release", "cp /srv/$1 /srv/shop.py; systemctl restart shop")
    before = pids(servers)
    deploy = "gossip deploy --service shop --check /healthz"
    with load():
        _, output = balancer.attempt(f"{PSSH} {deploy} --up-timeout 5s -- sh /srv/release v2")
        log.info("%s", output)
        assert output.count("Exited with error code 124") == 2
        assert output.count("Nothing was changed") == 1
        assert len(pids(servers) & before) == 1
        (broken,) = (host for host in servers if (host.id, host.pid("shop")) not in before)
        log.info("%s", broken.sh(f"systemctl reset-failed shop; {deploy} -- sh /srv/release v1 2>&1"))
        assert servers_up(balancer, "shop") == 2


def test_playbook_deploys_one_host_at_a_time_without_failed_requests(
    servers: list[Host], load: Load, tmp_path: Path
) -> None:
    before = pids(servers)
    with load():
        play(
            "rolling",
            {"web": servers},
            tmp_path,
            "-e",
            "service=shop",
            "-e",
            "check=/healthz check_assets=true check_ignore=/cdn/",
        )
    assert pids(servers).isdisjoint(before)


def test_playbook_finds_a_host_with_role_and_port_by_its_backend(
    datacentre: Hosts, balancer: Host, images: Images, tmp_path: Path
) -> None:
    host = boot_server(datacentre, images, "host-3", {"web": ROLE_PORT}, role="backend", port=str(ROLE_PORT))
    eventually(lambda: servers_up(balancer, "web") == 1, 60, "the host is in rotation")
    before = host.pid("web")
    play("rolling", {"web": [host]}, tmp_path, "-e", "service=web")
    assert host.pid("web") != before
    assert servers_up(balancer, "web") == 1
    host.sh("systemctl stop gossip-agent web")


@pytest.mark.usefixtures("drain_units")
def test_drain_unit_protects_a_restart(servers: list[Host], balancer: Host, load: Load) -> None:
    before = pids(servers)
    with load():
        for host in (*servers, *servers):
            host.sh("systemctl restart shop")
        wait_for_rotation(balancer)
    log.info("%s", servers[0].log("gossip-drain@shop"))
    assert pids(servers).isdisjoint(before)


@pytest.mark.usefixtures("drain_units")
def test_deploy_waits_for_the_undrain_of_the_drain_unit(servers: list[Host], load: Load) -> None:
    with load():
        for host in servers:
            output = host.sh("gossip deploy --service shop -- systemctl restart shop 2>&1")
            assert output.endswith("done: shop deployed and in rotation at lb")


@pytest.mark.usefixtures("drain_units")
def test_drain_unit_does_not_delay_the_restart_after_a_failed_start(
    servers: list[Host], balancer: Host, load: Load
) -> None:
    host = servers[0]
    with load():
        host.sh("touch /srv/crash; systemctl restart shop")
        eventually(lambda: host.attempt("bash -c ': </dev/tcp/127.0.0.1/8001'")[0] == 0, 10, "shop listens")
        wait_for_rotation(balancer)
    assert host.sh("systemctl show -P NRestarts shop") == "1"
    assert host.is_active("gossip-drain@shop")


@pytest.mark.usefixtures("drain_units")
def test_drain_unit_undrains_when_the_agent_starts_after_the_application(
    servers: list[Host], balancer: Host
) -> None:
    host = servers[0]
    host.sh("systemctl stop shop; systemctl stop gossip-agent; systemctl start shop")
    eventually(lambda: host.sh("systemctl show -P SubState gossip-drain@shop") == "auto-restart")
    host.sh("systemctl start gossip-agent")
    eventually(lambda: "hold." not in host.sh("gossip members -name host-1"), 30, "the drain has ended")
    wait_for_rotation(balancer)


@pytest.mark.usefixtures("drain_units")
def test_drain_unit_protects_a_reboot(servers: list[Host], balancer: Host, load: Load) -> None:
    with load():
        servers[0].reboot()
        wait_for_rotation(balancer)


@NEEDS_RIG
def test_compose_replaces_a_container_without_failed_requests(
    datacentre: Hosts, balancer: Host, load: Load, images: Images, tmp_path: Path
) -> None:
    shutil.copy(ROOT / "deploy/compose/host.yaml", tmp_path)
    shutil.copy(images.key, tmp_path / "gossip.key")
    (tmp_path / "blog.yaml").write_text(COMPOSE_BLOG.format(image=f"{images.prefix}-web"))
    files = ("-f", str(tmp_path / "host.yaml"), "-f", str(tmp_path / "blog.yaml"))
    compose = (*compose_command(), "-p", "site", *files)
    with docker_host_in(datacentre.network) as engine:
        engine.load(f"{images.prefix}-agent", f"{images.prefix}-web")
        env = {"IMAGE_PREFIX": images.prefix, "SEED": balancer.address, "NODE": "host-4", "WEB_PORT": "8000"}
        env |= {"DOCKER_HOST": f"unix://{engine.socket}"}
        run([*compose, "up", "-d"], env=env, timeout=120)
        eventually(lambda: servers_up(balancer, "blog") == 3, 60, "the container is in rotation")
        gossip = (*engine.client, str(Path(sys.executable).with_name("gossip")))
        replace = (*compose, "up", "-d", "--force-recreate", "web")
        with load():
            for _ in range(2):
                deploy = [*gossip, "deploy", "--service", "blog", "--format", "json", "--", *replace]
                assert json.loads(run(deploy, env=env, timeout=180))["balancers"] == ["lb"]
                assert servers_up(balancer, "blog") == 3
