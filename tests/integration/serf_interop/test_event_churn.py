"""The manual's handler and an `AgentClient` follow real agents that restart, move and change their tags."""

import random
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Thread

import pytest

import gossip
from gossip.public_values import PRESENT
from tests.support.agents import OURS, SERF, START_TIMEOUT
from tests.support.paths import ROOT
from tests.support.waiting import Retry

pytestmark = [pytest.mark.soak, pytest.mark.serf]

PROGRAMS = (OURS,) * 7 + (SERF,) * 3
ROUNDS, CHANGES_PER_ROUND = 10, 2


class Host:
    """A member that makes random changes. Each change gives the member a new `port` tag."""

    def __init__(self, cluster, observer, number, settings):
        self.name, self.tags = f"web-{number}", {"role": "backend", "port": "8000"}
        self._cluster, self._program = cluster, PROGRAMS[number]
        self._flags = (f"-join={observer.host}", f"-config-file={settings}")
        self._random = random.Random(number)
        block = observer.host.rpartition(".")[0]
        self._unused_addresses = (f"{block}.{last}" for last in range(10 + number, 250, len(PROGRAMS)))
        self._start(next(self._unused_addresses))

    def play_round(self):
        for _ in range(CHANGES_PER_ROUND):
            time.sleep(self._random.random())
            role = self._random.choice(("backend", "backend", "spare"))
            self.tags = {"role": role, "port": str(int(self.tags["port"]) + 1)}
            action = self._random.choice(("tag", "restart", "move"))
            if action == "tag":
                gossip.AgentClient(self.agent.rpc, timeout=START_TIMEOUT).update_tags(self.tags)
                continue
            self.agent.signal(signal.SIGINT)
            self.agent.wait(START_TIMEOUT)
            self._start(next(self._unused_addresses) if action == "move" else self.agent.host)

    def _start(self, address):
        tags = (f"-tag={name}={value}" for name, value in self.tags.items())
        self.agent = self._cluster.start(self._program, self.name, *self._flags, *tags, host=address)


def manuals_handler(folder):
    """Save the manual's script in `folder`, and return the manual's flag for it."""
    manual = (ROOT / "docs/howto/event-handlers.md").read_text()
    (script,) = re.findall(r"```sh\n(#!/bin/sh.*?)```", manual, re.DOTALL)
    (kinds,) = re.findall(r'--event-handler "(.*)=./nodes.sh"', manual)
    (folder / "nodes.sh").write_text(script)
    return f"-event-handler={kinds}=cd {folder} && sh nodes.sh"


def follow(client, view):
    """Keep the present members in `view` until the agent stops. Only a join adds a member."""
    with suppress(gossip.AgentUnreachableError), client.events() as events:
        for event in events:
            member = event.member
            if member.status not in PRESENT:
                view.pop(member.name, None)
            elif isinstance(event, gossip.MemberJoined) or member.name in view:
                view[member.name] = (member.address.host, member.tags)


def read_files(folder):
    with suppress(FileNotFoundError):  # the handler is running
        return {path.name: path.read_text().strip() for path in folder.iterdir()}
    return None


@pytest.mark.timeout(900)
def test_handler_and_subscriber_have_the_right_list_after_200_changes(cluster, tmp_path):
    observer = cluster.start(OURS, "observer", manuals_handler(tmp_path))
    view = {}
    client = gossip.AgentClient(observer.rpc, timeout=START_TIMEOUT)
    Thread(target=follow, args=(client, view), daemon=True).start()
    # Serf would exit after a move, if its peers still list the old address.
    settings = tmp_path / "hosts.json"
    settings.write_text('{"disable_name_resolution": true}')
    hosts = [Host(cluster, observer, number, settings) for number in range(len(PROGRAMS))]
    for _ in range(ROUNDS):
        with ThreadPoolExecutor(len(hosts)) as pool:
            list(pool.map(Host.play_round, hosts))
        # Gossip can miss the observer while most members restart. A join saves the wait for a push/pull.
        observer.run("join", *(host.agent.host for host in hosts))
        members = {host.name: (host.agent.host, host.tags) for host in hosts}
        backends = {host.name: host.agent.host for host in hosts if host.tags["role"] == "backend"}
        for attempt in Retry(240):
            with attempt:
                assert view == members | {"observer": (observer.host, {})}
                assert read_files(tmp_path / "nodes") == backends
