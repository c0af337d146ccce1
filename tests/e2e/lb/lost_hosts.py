"""Loses hosts in several ways, while a WebSocket and a TCP session keep sending to each host.

Usage: ``unshare -n python -m tests.e2e.lb.lost_hosts DIRECTORY``

The script prints, as JSON, after how many seconds the streams of each host were closed, and the log's count.
"""

import signal
import socket
import subprocess
import time
from collections import defaultdict
from contextlib import suppress

from tests.applications import busy_server
from tests.e2e.lb.namespace import scenario_main
from tests.support.load import HTTP_PORT
from tests.support.site import APPLICATION_PORT, TIMEOUT
from tests.support.waiting import eventually

TCP_PORT = 6379
SETTINGS = f'[lb.routes]\n"*" = "web"\n[lb.backend.db]\ntcp_listen = ["{{address}}:{TCP_PORT}"]\n'
HOSTS = "vanished", "cut", "paused", "without-agent", "healthy-1", "healthy-2", "healthy-3"
UPGRADE = (
    b"GET /ws HTTP/1.1\r\nHost: shop\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)


class TalkingStreams:
    """Round robin gives each host one stream of each kind."""

    def __init__(self, site):
        self.closed = defaultdict(list)
        self._hosts = {}
        for port in (HTTP_PORT, TCP_PORT) * len(site.hosts):
            stream = socket.create_connection((site.balancers[0].address, port), TIMEOUT)
            stream.sendall(UPGRADE)
            head = stream.recv(4096).decode()
            stream.setblocking(False)
            (self._hosts[stream],) = (each.name for each in site.hosts if f" {each.address}:" in head)
        assert sorted(self._hosts.values()) == sorted(HOSTS * 2)
        self._began = time.monotonic()

    def talk(self, seconds):
        for _ in range(seconds):
            for stream in list(filter(_is_closed, self._hosts)):
                self.closed[self._hosts.pop(stream)].append(round(time.monotonic() - self._began))
            time.sleep(1)


def _is_closed(stream):
    try:
        with suppress(BlockingIOError):
            if not stream.recv(4096):
                return True
        stream.sendall(busy_server.PING)
    except OSError:
        return True
    return False


def change_cut(action, *hosts):
    """Add (``-A``) or delete (``-D``) the rules that drop all packets of `hosts`."""
    for side in "-d", "-s":
        addresses = ",".join(each.address for each in hosts)
        subprocess.run(["iptables", action, "INPUT", side, addresses, "-j", "DROP"], check=True)


def perform(site):
    balancer = site.add_balancer(SETTINGS)
    for name in HOSTS:
        host = site.new_host(name, {"service": [f"web={APPLICATION_PORT}", f"db={APPLICATION_PORT + 1}"]})
        host.serve(*busy_server.command(host.address, APPLICATION_PORT, APPLICATION_PORT + 1))
        host.start_daemon()
    site.wait_until_idle()
    eventually(lambda: balancer.ask_haproxy("show stat -1 4 -1").count(",UP,") == 2 * len(HOSTS))
    vanished, cut, paused, without_agent, *_ = site.hosts
    streams = TalkingStreams(site)
    change_cut("-A", vanished, cut)
    paused.daemon.send_signal(signal.SIGSTOP)
    paused.signal_application(signal.SIGSTOP)
    without_agent.kill_daemon()
    streams.talk(15)
    change_cut("-D", cut)
    streams.talk(45)
    change_cut("-A", *site.hosts)  # as if the load balancer were cut off
    streams.talk(45)
    return {"closed": streams.closed, "logged": balancer.log().count("host has vanished")}


if __name__ == "__main__":
    scenario_main(perform)
