"""Runs the events of one row in turn, and judges each cell only by what the clients receive.

Each event has new clients. They send one request before the event. After the event, they send one request on
the same connection, which may lead to an old worker, and one request on a new connection.
"""

import random
import time
from collections import Counter
from contextlib import ExitStack, closing, suppress
from enum import StrEnum
from typing import NamedTuple

from tests.e2e.busy.changes import reloading, renew_certificate
from tests.e2e.busy.operators.clients import responses_of
from tests.e2e.busy.operators.rows import Pin
from tests.support.waiting import WaitTimeoutError, eventually

CLIENTS = 48
FLOOD = 2.5
"""No server of a balanced backend may get this multiple of its share."""
THINK_TIME = 3.0
"""Seconds between an event and the next requests, in which an old worker may lose its state."""


class Event(StrEnum):
    NOTHING = "nothing"
    JOIN = "join"
    RELOAD = "reload"
    RENEWAL = "renewal"  # with a ``ca-file``, the internal certificates also get a new authority
    LEAVE = "leave"
    CRASH = "crash"
    RELOAD_AND_CRASH = "reload+crash"
    RELOAD_AND_LEAVE = "reload+leave"


class Result(NamedTuple):
    statuses: dict[int | str, int]
    moved: int  # clients that have left a healthy server to which they were pinned
    new_cookies: int  # clients that got another cookie although they kept their server
    misrouted: int  # requests at a server that has left, or at a backup server
    shares: list[float]  # of the new connections by server, if no client is pinned; 1 is a fair share

    @property
    def faults(self):
        found = {name for name in ("moved", "new_cookies", "misrouted") if getattr(self, name)}
        if set(self.statuses) != {200}:
            found.add("failed")
        if max(self.shares, default=0) > FLOOD:
            found.add("flood")
        return found


class Trial:
    """One host stays healthy, a large host joins and leaves, and a small host crashes and finally leaves."""

    def __init__(self, installation):
        self._installation, self._row = installation, installation.row
        stable, self._large, self._small = map(installation.new_host, (2, 9, 1))
        self._hosts = {stable, self._small}  # those that should get requests
        installation.join(*self._hosts)
        if self._row.mentions("{static}") and not self._row.mentions("backup"):
            self._hosts.add(installation.static)

    def run(self):
        """Yield each `Event` with its `Result`."""
        for number, event in enumerate(Event):
            if self._small not in self._hosts:
                self._installation.start_application(self._small)
                self._installation.wait_until_in_rotation(self._small)
                self._hosts.add(self._small)
            with ExitStack() as stack:
                clients = [stack.enter_context(closing(self._client(number, n))) for n in range(CLIENTS)]
                yield event, self._run_cell(event, clients)

    def _client(self, event_number, number):
        source = f"127.255.{event_number}.{number + 1}"
        return self._installation.client(source, keeps_cookies=number % 2 == 0)

    def _run_cell(self, event, clients):
        self._installation.wait_for_stick_table()
        earlier_servers = self._installation.servers_of(*self._hosts)
        before = responses_of(clients)
        self._cause(event, clients)
        if self._row.pin:
            time.sleep(THINK_TIME)
        random.Random(0).shuffle(clients)  # otherwise round robin could look like affinity
        after = list(responses_of(clients).items())
        for client in clients:
            client.close()
        after += responses_of(clients).items()
        return self._judge(before, after, earlier_servers)

    def _cause(self, event, clients):
        installation = self._installation
        if event.startswith(Event.RELOAD):
            installation.reload()
        match event:
            case Event.JOIN:
                installation.join(self._large)
                self._hosts.add(self._large)
            case Event.RENEWAL:
                self._renew(clients)
            case Event.LEAVE:
                self._leave(self._large)
            case Event.RELOAD_AND_LEAVE:
                self._leave(self._small)
            case Event.CRASH | Event.RELOAD_AND_CRASH:
                installation.crash(self._small)
                self._hosts.remove(self._small)

    def _leave(self, host):
        balancer = self._installation.balancer
        assert host.gossip("leave").returncode == 0
        eventually(lambda: f" {host.address}:" not in balancer.config.read_text(), what=balancer.status)
        self._hosts.remove(host)

    def _renew(self, clients):
        installation = self._installation
        verifies_servers = self._row.mentions("ca-file")
        if not (verifies_servers or self._row.bind_options):
            renew_certificate(installation.balancer, installation.tls)
            return
        # If one of these waits times out, the clients show the consequences.
        with suppress(WaitTimeoutError), reloading(installation.balancer):
            installation.add_authority()
            renew_certificate(installation.balancer, installation.tls)
        installation.issue_internal_certificate()
        if verifies_servers:
            for client in clients:
                client.close()  # the manual says to wait until the old worker's connections have timed out
            for host in self._hosts:
                installation.crash(host)
                installation.start_application(host)
            with suppress(WaitTimeoutError):
                installation.wait_until_in_rotation(*self._hosts)

    def _judge(self, before, after, earlier_servers):
        servers = self._installation.servers_of(*self._hosts)
        served = Counter(response.server for _, response in after if response.server)
        moved, new_cookies = set(), set()
        for client, response in after:
            first = before[client]
            if response.server not in servers:
                continue
            if response.server not in self._allowed(client, first.server, earlier_servers, servers):
                moved.add(client)
            elif response.server == first.server and _values(response) - _values(first):
                new_cookies.add(client)
        on_new_connections = Counter(response.server for _, response in after[CLIENTS:])
        shares = [round(on_new_connections[each] * len(servers) / CLIENTS, 1) for each in sorted(servers)]
        return Result(
            statuses=dict(Counter(response.status for _, response in (*before.items(), *after))),
            moved=len(moved),
            new_cookies=len(new_cookies),
            misrouted=sum(count for server, count in served.items() if server not in servers),
            shares=[] if self._row.pin else shares,
        )

    def _allowed(self, client, own_server, earlier_servers, servers):
        """Return the servers that may respond to a client of `own_server`."""
        pin = self._row.pin if client.keeps_cookies else self._row.pin & ~Pin.COOKIE
        if not pin or own_server not in servers:
            return servers
        if pin is Pin.MODULO_HASH and servers != earlier_servers:
            return servers
        if pin is Pin.CONSISTENT_HASH:
            return {own_server} | (servers - earlier_servers)
        return {own_server}


def _values(response):
    """Return the cookies that `response` sets, without the times of ``maxidle`` and ``maxlife``."""
    return {cookie.partition("|")[0] for cookie in response.cookies}
