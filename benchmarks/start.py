"""``python -m benchmarks.start``: compare the packaged agent's start-up cost with an empty Trio program.

The two programs run alternately, on the interpreter that `make package` has staged.
"""

import os
import subprocess
import time
from pathlib import Path
from statistics import median

from benchmarks.comparison.proc import cpu_seconds, memory
from tests.support.agents import free_block

STAGED = Path(__file__).parents[1] / "build/package/gossip/usr"
PYTHON = (str(STAGED / "lib/gossip/bin/python3"), "-IB")
STARTS = 21
REST = 0.3
"""Seconds after the start at which memory is read."""
EMPTY = """
import os, sys, trio
async def main():
    sockets = [trio.socket.socket(type=kind) for kind in (trio.socket.SOCK_DGRAM, trio.socket.SOCK_STREAM)]
    for each in sockets:
        await each.bind((sys.argv[1], 0))
    os.write(int(sys.argv[2]), b"ready")
    await trio.sleep_forever()
trio.run(main)
"""


def cost(*arguments: str) -> tuple[float, float]:
    """Start a program and return its CPU milliseconds and private megabytes once it is ready.

    The program's last argument is a file descriptor, to which it writes when it is ready.
    """
    reading, writing = os.pipe()
    command = (*PYTHON, *arguments, str(writing))
    with subprocess.Popen(command, pass_fds=[writing], stderr=subprocess.DEVNULL) as process:
        os.close(writing)
        try:
            assert os.read(reading, 1), f"exited before it was ready: {command}"
            seconds = cpu_seconds(process.pid)
            time.sleep(REST)
            return 1000 * seconds, memory(process.pid).private / 1e6
        finally:
            os.close(reading)
            process.kill()


def main() -> None:
    """Print the medians."""
    os.sync()  # pages of newly written files count as private until they are flushed to disk
    host = f"{free_block()}.1"
    agent = (str(STAGED / "bin/gossip"), "agent", f"--bind={host}", f"--rpc-addr={host}:7373", "--ready-fd")
    programs = {"the agent": agent, "an empty Trio program": ("-c", EMPTY, host)}
    rounds = [{name: cost(*arguments) for name, arguments in programs.items()} for _ in range(STARTS)]
    print("| | CPU | private memory |\n|---|--:|--:|")
    for name in programs:
        cpu, private = map(median, zip(*(each[name] for each in rounds), strict=True))
        print(f"| {name} | {cpu:.0f} ms | {private:.1f} MB |")


if __name__ == "__main__":
    main()
