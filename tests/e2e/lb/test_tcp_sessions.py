"""A TCP session survives what it survives under the same haproxy.cfg without gossip-lb."""

import time
from contextlib import ExitStack
from http.client import HTTPConnection

import pytest

from tests.e2e.lb.outages import in_private_network, packet_loss, start_host
from tests.support.site import TIMEOUT, Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.needs("netns", "iptables", "nginx")]

MANAGED_PORT, PLAIN_PORT = 5000, 5001
LOSS_TIME, OUTAGE_TIME, CHECK_FAILURE_TIME = 5.0, 20.0, 1.0
CONFIG = """global
    stats socket {folder}/a mode 600 level admin expose-fd listeners
defaults
    mode tcp
    timeout connect 5s
    timeout client 1h
    timeout server 1h
    option httpchk GET /healthz
    OPTIONS
listen web
    bind {address}:5000
"""
PLAIN = """listen plain
    bind {address}:5001
    server first HOST:8000 check
"""


def have_passed(balancer, *servers):
    """A server is also UP before its first check, when the application may not listen yet."""
    has_results = balancer.ask_haproxy("show stat").count("L7OK") == len(servers)
    return has_results and balancer.servers() == dict.fromkeys(servers, "UP")


def name_behind(session):
    session.request("GET", "/name")
    return session.getresponse().read().decode()


def run_faults(folder, options):
    with Site(folder) as site, ExitStack() as stack:
        config = CONFIG.replace("OPTIONS", options) + PLAIN.replace("HOST", f"{site.block}.11")
        balancer = site.add_balancer(flags={"backend": "web"}, config=config)
        host = start_host(site)
        eventually(lambda: "configuration deployed" in balancer.log(), TIMEOUT, balancer.status)
        eventually(lambda: have_passed(balancer, "web-1", "first"), TIMEOUT, balancer.status)
        sessions = []
        for port in (MANAGED_PORT, PLAIN_PORT):
            session = HTTPConnection(balancer.address, port, timeout=TIMEOUT)
            stack.callback(session.close)
            assert name_behind(session) == host.name
            session.auto_open = False
            sessions.append(session)
        start_host(site)  # without a substitute, gossip-lb would never give up a server
        site.wait_until_idle()

        with packet_loss(host):
            time.sleep(LOSS_TIME)  # the length of the fault
        assert [name_behind(session) for session in sessions] == [host.name] * 2

        if not options:  # otherwise the operator has asked HAProxy to close the sessions
            # Without a passed check in between, the two outages would count as one, of a vanished host.
            eventually(lambda: have_passed(balancer, "web-1", "web-2", "first"), TIMEOUT, balancer.status)
            site.wait_until_idle()
            with packet_loss(host):
                time.sleep(OUTAGE_TIME)
                eventually(
                    lambda: f"server {host.name} " not in balancer.config.read_text(),
                    TIMEOUT,
                    balancer.status,
                )
            assert [name_behind(session) for session in sessions] == [host.name] * 2

        site.wait_until_idle()
        (host.folder / "healthz").unlink()
        time.sleep(CHECK_FAILURE_TIME)
        (host.folder / "healthz").write_text("ok")
        assert [name_behind(session) for session in sessions] == [host.name] * 2


@pytest.mark.parametrize("options", ["", "default-server inter 5s fall 3 on-marked-down shutdown-sessions"])
def test_a_session_survives_packet_loss_and_a_short_failure_of_the_check(tmp_path, monkeypatch, options):
    in_private_network(monkeypatch, run_faults, tmp_path, options)
