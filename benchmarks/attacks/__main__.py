"""Flood an agent in a three-node cluster and print the cost: ``python -m benchmarks.attacks``.

All traffic stays on the loopback addresses 127.77.x.y, and every attack has a time limit. To measure another
checkout, pass the interpreter of its environment with ``--python``. The times depend on the machine, but the
ratios and the memory figures barely do.

The table has these columns, among others:

- *longest* and *lost* describe the acks to a measuring member that pings the agent fifty times a second.
- *to a third party* counts the bytes that reach an address which appears only in forged messages.
- *seen failed* shows whether a peer ever listed the agent as anything other than alive.
"""

import argparse
import json
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from benchmarks.attacks import attackers, datagrams
from benchmarks.attacks.victim import PEERS, VICTIM, Agent, Meter, alive, cluster, environment
from gossip.errors import GossipError

TOKEN_FLAGS = ("-rpc-auth=secret",)
REST = 3.0
"""Seconds to wait before and after an attack."""


class Outcome(NamedTuple):
    """The measurements from one attack."""

    name: str
    offered: int
    third: int
    cpu: float
    median: float
    longest: float
    lost: float
    seen_failed: bool
    memory: tuple[float, float, float]
    serves: bool


class ThirdParty(threading.Thread):
    """Counts the bytes that arrive at the address named in forged messages."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((datagrams.THIRD.host, datagrams.THIRD.port))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self.received = 0
        self.start()

    def run(self) -> None:
        """Receive datagrams until the process exits."""
        while True:
            self.received += len(self._socket.recv(65_535))


def measure(python: str, name: str, attack: attackers.Attack, seconds: float, third: ThirdParty) -> Outcome:
    """Run `attack` against a new cluster and return the measurements."""
    flags = TOKEN_FLAGS if "token" in name else ()
    with cluster(python, *flags) as (victim, peer, _other):
        meter = Meter()
        meter.start()
        time.sleep(REST)
        meter.reset()
        before, cpu, received, begin = victim.memory(), victim.cpu(), third.received, time.monotonic()
        failed = threading.Event()
        stop = threading.Event()
        watcher = threading.Thread(target=watch, args=(peer, failed, stop))
        watcher.start()
        offered = attack(seconds)
        took = time.monotonic() - begin
        used = (victim.cpu() - cpu) / took
        serves = "IPC" not in name or bool(flags) or alive(victim) > 0
        time.sleep(REST)
        stop.set()
        watcher.join()
        meter.stop()
        answers = sorted(meter.answers) or [float("inf")]
        return Outcome(
            name,
            offered,
            third.received - received,
            used,
            answers[len(answers) // 2],
            answers[-1],
            len(meter.sent) / max(1, len(meter.sent) + len(meter.answers)),
            failed.is_set(),
            (before, victim.memory("VmHWM"), victim.memory()),
            serves,
        )


def watch(peer: Agent, failed: threading.Event, stop: threading.Event) -> None:
    """Set `failed` if `peer` ever lists the victim as not alive. Poll until `stop` is set."""
    while not stop.wait(0.3):
        with suppress(OSError, GossipError):
            if peer.statuses().get(VICTIM) != "alive":
                failed.set()


def show_costs(python: str) -> None:
    """Print the table of CPU time and replies for single datagrams."""
    script = Path(datagrams.__file__)
    run = subprocess.run([python, str(script)], check=True, capture_output=True, text=True, env=environment())
    print("| datagram | bytes | ms | answers |\n|---|--:|--:|--:|")
    for name, size, milliseconds, answers in json.loads(run.stdout):
        print(f"| {name} | {size:,} | {milliseconds:.2f} | {answers} |")
    print()


def show(outcome: Outcome) -> None:
    """Print the table row for one attack."""
    start, peak, end = outcome.memory
    print(
        f"| {outcome.name} | {outcome.offered:,} | {outcome.third:,} | {outcome.cpu:.0%} "
        f"| {outcome.median * 1e3:.1f} | {outcome.longest * 1e3:.0f} | {outcome.lost:.0%} "
        f"| {'yes' if outcome.seen_failed else 'no'} | {start:.0f} → {peak:.0f} → {end:.0f} "
        f"| {'yes' if outcome.serves else 'no'} |",
        flush=True,
    )


def main() -> None:
    """Print the table of single datagrams, and then the table of attacks."""
    parser = argparse.ArgumentParser(description="Attack an agent on loopback and print what it costs.")
    parser.add_argument("--python", default=sys.executable, help="interpreter of the agent's environment")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration of each attack")
    parser.add_argument("--only", default="", help="run only the attacks whose name contains this text")
    arguments = parser.parse_args()
    if not arguments.only:
        show_costs(arguments.python)
    third = ThirdParty()
    print(
        "| attack | sent, bytes | to a third party, bytes | CPU | answer p50, ms | longest, ms | lost "
        "| seen failed | MB before → peak → after | IPC serves |\n|---|--:|--:|--:|--:|--:|--:|--|--|--|"
    )
    for name, attack in (attackers.floods() | attackers.streams() | attackers.clients()).items():
        if arguments.only in name:
            show(measure(arguments.python, name, attack, arguments.seconds, third))


assert all(host.startswith("127.") for host in PEERS), "all traffic must stay on loopback"

if __name__ == "__main__":
    main()
