"""A TCP session survives what it survives under the same haproxy.cfg without gossip-lb."""

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.client import HTTPConnection

import pytest

from tests.support.isolation import enter_private_network
from tests.support.site import TIMEOUT, Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.needs("netns", "iptables", "nginx")]

MANAGED_PORT, PLAIN_PORT = 5000, 5001
LOSS_TIME, CHECK_FAILURE_TIME = 5.0, 1.0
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
NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http { access_log off; keepalive_timeout 1h; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
       uwsgi_temp_path .; scgi_temp_path .; server { listen HOST:8000; root .; } }
"""


def start_host(site):
    """Start a host whose application keeps idle connections open."""
    host = site.add_host(application=None)
    (host.folder / "healthz").write_text("ok")
    (host.folder / "name").write_text(host.name)
    (host.folder / "nginx.conf").write_text(NGINX.replace("HOST", host.address))
    host.serve("nginx", "-e", "stderr", "-p", str(host.folder), "-c", "nginx.conf")
    return host


def have_both_passed(balancer):
    """A server is also UP before its first check, when the application may not listen yet."""
    has_results = balancer.ask_haproxy("show stat").count("L7OK") == 2
    return has_results and balancer.servers() == {"web-1": "UP", "first": "UP"}


def name_behind(session):
    session.request("GET", "/name")
    return session.getresponse().read().decode()


@contextmanager
def packet_loss(host):
    rules = [("INPUT", side, host.address, "-j", "DROP") for side in ("-d", "-s")]
    for rule in rules:
        subprocess.run(["iptables", "-A", *rule], check=True)
    yield
    for rule in rules:
        subprocess.run(["iptables", "-D", *rule], check=True)


def run_faults(folder, options):
    enter_private_network()
    with Site(folder) as site, ExitStack() as stack:
        config = CONFIG.replace("OPTIONS", options) + PLAIN.replace("HOST", f"{site.block}.11")
        balancer = site.add_balancer(flags={"backend": "web"}, config=config)
        host = start_host(site)
        eventually(lambda: "configuration deployed" in balancer.log(), TIMEOUT, balancer.status)
        eventually(lambda: have_both_passed(balancer), TIMEOUT, balancer.status)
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

        site.wait_until_idle()
        (host.folder / "healthz").unlink()
        time.sleep(CHECK_FAILURE_TIME)
        (host.folder / "healthz").write_text("ok")
        assert [name_behind(session) for session in sessions] == [host.name] * 2


@pytest.mark.parametrize("options", ["", "default-server inter 5s fall 3 on-marked-down shutdown-sessions"])
def test_a_session_survives_packet_loss_and_a_short_failure_of_the_check(tmp_path, monkeypatch, options):
    # A forked program would run in the network namespace of the fork server.
    monkeypatch.setattr("tests.support.forked.is_ours", lambda _command: False)
    with ThreadPoolExecutor(1) as thread:  # only this thread enters the namespace
        thread.submit(run_faults, tmp_path, options).result()
