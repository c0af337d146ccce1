"""One trial: runs a list of actions on a cluster of one program, in a separate process and namespaces."""

import json
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from benchmarks.comparison.actions import ACTS
from benchmarks.comparison.cluster import Cluster, TrialFailedError
from benchmarks.comparison.contender import Contender, environment
from benchmarks.comparison.figures import INSTRUMENT
from benchmarks.comparison.namespace import raise_loopback
from gossip.errors import GossipError


class Sample(NamedTuple):
    """One measured value."""

    figure: str
    agents: int
    value: float


@dataclass(frozen=True)
class Trial:
    """A cluster size, and the names of the actions to perform in order."""

    agents: int
    acts: tuple[str, ...]

    def __str__(self) -> str:
        """Describe the trial for an error message."""
        return f"the trial of {self.agents} agents ({' '.join(self.acts)})"

    def run(self, contender: Contender, isolate: Sequence[str], limit: float) -> Iterator[Sample]:
        """Yield the samples as they are measured. Abort the trial after `limit` seconds.

        Raises:
            TrialFailedError: the trial ended early. The reason is printed on standard error.
        """
        command = [*isolate, sys.executable, "-m", "benchmarks.comparison.trial"]
        command += [contender.program, str(self.agents), *self.acts]
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment()) as process:
            assert process.stdout is not None
            watchdog = threading.Timer(limit, process.kill)
            watchdog.start()
            try:
                for line in process.stdout:
                    figure, value = json.loads(line)
                    yield Sample(figure, self.agents, value)
                if process.wait():
                    raise TrialFailedError(f"{self} ended early with exit code {process.returncode}")
            finally:
                watchdog.cancel()
                process.kill()  # the kernel then kills all processes in the trial's PID namespace


def main(program: str, agents: str, *acts: str) -> int:
    """Perform the actions `acts` on a cluster, and print each sample as a line of JSON."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # on Ctrl-C, the parent process kills the trial
    raise_loopback()
    own = time.process_time()
    try:
        with Cluster(Contender(program), int(agents)) as cluster:
            for act in acts:
                for figure in ACTS[act](cluster):
                    print(json.dumps(figure), flush=True)
    except (TrialFailedError, GossipError, subprocess.SubprocessError) as error:
        print(f"{program}, {agents} agents: {act} failed: {error}", file=sys.stderr)
        return 1
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    if cluster.agents:
        share = (time.process_time() - own) / (used.ru_utime + used.ru_stime)
        print(json.dumps((INSTRUMENT, share)), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
