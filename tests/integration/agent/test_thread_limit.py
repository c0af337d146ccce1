"""Programs keep running while the process limit allows no further thread."""

import subprocess
import sys

import pytest

from tests.support.waiting import TIMEOUT

PRELUDE = """
import os, resource, sys, threading, time, trio
from gossip.agent.node.host_loop import HostLoop, own_loop
from gossip.errors import StartError
from gossip.serving.log.writer import LineWriter
from gossip.serving.thread_limit import ThreadJobs

def use_up_limit():
    if os.getuid() == 0:  # root has no limit
        os.setuid(65534)
    resource.setrlimit(resource.RLIMIT_NPROC, (0, 0))

async def main():
    while own_loop.get() and threading.active_count() == 1:  # until guest mode has its thread
        await trio.sleep(0.01)
    use_up_limit()
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(trio.to_thread.run_sync, time.sleep, 0.02)
    print("done")
"""
PROGRAMS = {
    "agent": "HostLoop().run(main)",
    "balancer": "with ThreadJobs(queues=False): trio.run(main)",
    "start": "use_up_limit()\ntry: HostLoop().run(main)\nexcept StartError: print('done')",
    "log": "use_up_limit(); log = LineWriter(sys.stdout, str); log.put('done'); log.close()",
}
pytestmark = pytest.mark.system


@pytest.mark.parametrize("program", PROGRAMS)
def test_used_up_process_limit_causes_no_crash(program, tmp_path):
    output, command = tmp_path / "output", [sys.executable, "-c", PRELUDE + PROGRAMS[program]]
    with output.open("w") as file:
        subprocess.run(command, stdout=file, stderr=file, timeout=TIMEOUT, check=False)
    assert output.read_text() == "done\n"


LATER_TRIOS = {
    "no module": "del sys.modules[module.__name__]",
    "no cache": "module.start = vars(module).pop('THREAD_CACHE').start_thread_soon",
    "another argument": """
class Cache:
    def start_thread_soon(self, *job, context, start=module.start): start(*job)
module.THREAD_CACHE = Cache()
module.start = lambda *job: module.THREAD_CACHE.start_thread_soon(*job, context=None)
""",
}
LATER_PROGRAM = """
module = trio._core._thread_cache
module.start = module.THREAD_CACHE.start_thread_soon
module.start_thread_soon.__code__ = (lambda fn, deliver, name=None: start(fn, deliver, name)).__code__
{change}
HostLoop().run(lambda: trio.to_thread.run_sync(print, "done"))
"""


@pytest.mark.parametrize("change", LATER_TRIOS)
def test_agents_loop_runs_if_trio_changes_its_private_thread_cache(change):
    command = [sys.executable, "-c", PRELUDE + LATER_PROGRAM.format(change=LATER_TRIOS[change])]
    assert subprocess.check_output(command, text=True, timeout=TIMEOUT) == "done\n"
