"""The benchmarks' cut. The test runs this module as a program in new namespaces."""

import subprocess
import sys
from itertools import permutations

import pytest

from benchmarks.comparison.namespace import ISOLATE
from benchmarks.comparison.network import Bridge, plug_in, unplug
from tests.support.paths import ROOT
from tests.support.waiting import eventually

HOST = "10.9.1.1"


@pytest.mark.needs("netns")
def test_unplugged_host_neither_sends_nor_receives():
    command = ["unshare", *ISOLATE, sys.executable, "-m", "tests.project.benchmarks.test_network"]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0


def delivers(network, sender, receiver):
    """Send a datagram to a closed port, and return whether the receiver's kernel has counted it."""
    count = network.command_on(receiver, ["grep", "^Udp:", "/proc/net/snmp"])
    before = subprocess.check_output(count)
    subprocess.check_call(network.command_on(sender, ["bash", "-c", f"echo >/dev/udp/{receiver}/9"]))
    return subprocess.check_output(count) != before


def check_cut():
    network = Bridge()
    network.add(HOST)
    network.add("10.9.1.2")  # keeps the bridge's link up
    directions = list(permutations([HOST, network.balancer]))
    for arp_cache in ("empty", "filled"):
        unplug(HOST)
        assert not any(delivers(network, *pair) for pair in directions), f"leak with {arp_cache} ARP cache"
        plug_in(HOST)
        eventually(lambda: all(delivers(network, *pair) for pair in directions), what="packets to pass")


if __name__ == "__main__":
    check_cut()
