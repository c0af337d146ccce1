"""A command that a shell has started with ``&`` runs for as long as the application does."""

import os
import shlex
import signal

from gossip.run.process_table import is_running
from tests.support.waiting import eventually


def test_thread_dump_does_not_end_a_background_command(parent):
    script = f'sleep 600 & echo "helper $!"; {shlex.join(parent.server("stubborn"))}; echo next'
    parent.start("sh", "-c", script)
    parent.wait_for_agent()
    helper = int(parent.output.split()[1])
    parent.signal(signal.SIGQUIT)
    parent.wait_for("got SIGQUIT")
    parent.signal(signal.SIGHUP)
    parent.wait_for("got SIGHUP")
    assert is_running(helper)

    (server,) = parent.application_pids
    os.kill(server, signal.SIGKILL)
    assert parent.wait() == 137
    eventually(lambda: not is_running(helper), what="the end of the helper")
