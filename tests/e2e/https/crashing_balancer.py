"""Runs gossip-lb, and kills it after the step of a renewal that the file ``crash-after`` names."""

import os
import signal
import sys
from pathlib import Path

from lb.cli import run
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.sync.change_detector import ChangeDetector
from lb.haproxy.sync.renewal import Renewer
from lb.haproxy.sync.worker_trust import WorkerTrust

TRIGGER = Path("crash-after")
STEPS = {
    "swap": (ChangeDetector, "swap", ""),
    "record of the configuration": (WorkerTrust, "begin_renewal", ""),
    "record of the files": (CommandSocket, "ask", "show ssl crt-list"),
    "set": (CommandSocket, "ask", "set ssl cert"),
    "commit": (CommandSocket, "ask", "commit ssl cert"),
    "digest": (CommandSocket, "ask", "set var proc.LB_DIGEST"),
    "final record of the configuration": (WorkerTrust, "finish_update", ""),
    "final record of the files": (Renewer, "perform", ""),
}
"""For each step: the method with which the step ends, and a text in that method's arguments."""


def crashing(step, method, text):
    async def wrapper(*arguments, **keywords):
        result = await method(*arguments, **keywords)
        if text in str(arguments):
            crash_if_asked(step)
        return result

    return wrapper


def crash_if_asked(step):
    if TRIGGER.exists() and TRIGGER.read_text() == step:
        TRIGGER.unlink()
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    for step, (owner, name, text) in STEPS.items():
        setattr(owner, name, crashing(step, getattr(owner, name), text))
    sys.exit(run(sys.argv[1:]))
