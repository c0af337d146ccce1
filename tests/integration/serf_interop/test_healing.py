"""A cluster reunites after all its seeds have restarted at new addresses, which splits Serf for good.

The simulator covers the other outages, and the time that a recovery takes (test_outage_recovery.py). This
test needs real name resolution: each agent sees a file of the test as its /etc/hosts.
"""

import signal

import pytest

from tests.support.agents import OURS
from tests.support.waiting import TIMEOUT, eventually

SEEDS = ("seed-1", "seed-2")
OPTIONS = ("--profile=local", "--retry-interval=1s", *(f"--retry-join={seed}.cluster" for seed in SEEDS))

pytestmark = [pytest.mark.system, pytest.mark.needs("netns"), pytest.mark.timeout(200)]


def test_members_follow_seeds_that_restart_at_new_addresses(cluster, tmp_path):
    hosts = tmp_path / "hosts"
    hosts.touch()
    program = ("unshare", "-m", "sh", "-c", f'mount --bind {hosts} /etc/hosts && exec "$@"', "sh", *OURS)
    running = {}

    def start(name, host=""):
        if name in running:
            running[name].signal(signal.SIGKILL)
            running[name].wait(TIMEOUT)
        log_name = f"{name}-{len(cluster.all)}"
        running[name] = cluster.start(program, name, *OPTIONS, host=host, log_name=log_name)

    def start_seeds():
        for name in SEEDS:
            start(name)
        hosts.write_text("".join(f"{running[name].host} {name}.cluster\n" for name in SEEDS))

    def all_agree():
        expected = {name: (f"{agent.host}:7946", "alive") for name, agent in running.items()}
        views = (agent.members().items() for agent in running.values())
        return all({name: (row.address, row.status) for name, row in view} == expected for view in views)

    start_seeds()
    start("stays")
    start("restarts")
    eventually(all_agree, 60, "all to meet")
    start_seeds()
    start("restarts", running["restarts"].host)
    eventually(all_agree, 60, "all to follow the seeds")
