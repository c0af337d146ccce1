"""One trial: runs a scenario with one program, in a separate process and namespaces."""

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.comparison.cluster import Cluster, TrialFailedError
from benchmarks.comparison.contender import Contender, environment
from benchmarks.comparison.figures import Measurements
from benchmarks.comparison.namespace import raise_loopback
from benchmarks.comparison.scenarios import SCENARIOS
from gossip.errors import GossipError


class Trial(NamedTuple):
    """The name of a scenario, and the size of its cluster."""

    scenario: str
    agents: int

    def run(self, contender: Contender, isolate: Sequence[str], limit: float) -> Measurements:
        """Yield the samples as they are measured. Abort the trial after `limit` seconds.

        Raises:
            TrialFailedError: the trial ended early. Details are printed on standard error.
        """
        command = [
            *isolate,
            sys.executable,
            "-m",
            __name__,
            contender.program,
            self.scenario,
            str(self.agents),
        ]
        with (
            TemporaryDirectory(ignore_cleanup_errors=True) as directory,
            subprocess.Popen([*command, directory], stdout=subprocess.PIPE, env=environment()) as process,
        ):
            assert process.stdout is not None
            watchdog = threading.Timer(limit, process.kill)
            watchdog.start()
            try:
                yield from map(json.loads, process.stdout)
                if process.wait() == -signal.SIGKILL:
                    raise TrialFailedError(f"did not finish within {limit:.0f} s")
                if process.returncode:
                    raise TrialFailedError(f"ended early with exit code {process.returncode}")
            finally:
                watchdog.cancel()
                process.kill()  # the kernel then kills all processes in the trial's PID namespace


def main(program: str, scenario: str, agents: str, directory: str) -> int:
    """Run `scenario`, and print each sample as a line of JSON."""
    if os.getpid() != 1:  # a scenario changes the firewall, and leaves processes behind
        print("a trial needs its own namespaces: run python -m benchmarks.comparison", file=sys.stderr)
        return 2
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # on Ctrl-C, the parent process kills the trial
    raise_loopback()
    try:
        with Cluster(Contender(program), int(agents)) as cluster:
            for sample in SCENARIOS[scenario](cluster, Path(directory)):
                print(json.dumps(sample), flush=True)
    except (TrialFailedError, GossipError, subprocess.SubprocessError) as error:
        print(f"{program}, {scenario} with {agents} agents: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
