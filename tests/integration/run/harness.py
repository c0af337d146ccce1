"""Starts ``gossip run`` or ``init`` as a real process, with its own loopback address."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from gossip.run.process_table import read_processes
from tests.support.agents import OURS, Agent
from tests.support.isolation import free_block
from tests.support.paths import APPLICATIONS
from tests.support.waiting import eventually

RUN = (*OURS, "run", "--")
INIT = (sys.executable, "-c", "import sys; from gossip.run.init import main; sys.exit(main())")
WITHOUT_CAPABILITIES = ("setpriv", "--bounding-set=-all,+setuid,+setgid", "--inh-caps=-all")
"""Like root in a hardened container, the command can neither signal nor inspect another user's processes."""
PORT = 18473
TIMEOUT = 60


class Parent:
    """One parent process, whose agent advertises the service ``web`` at `host`."""

    def __init__(self, folder: Path) -> None:
        self._block = free_block()
        self.host, self.other_host = f"{self._block}.1", f"{self._block}.2"
        self.variables = {
            "PATH": os.environ["PATH"],
            "XDG_RUNTIME_DIR": str(folder),
            "GOSSIP_NODE": "app",
            "GOSSIP_BIND": self.host,
            "GOSSIP_RPC_ADDR": f"{self.host}:7373",
            "GOSSIP_SERVICES": f"web={PORT}",
        }
        self._output, self._errors = folder / "output", folder / "errors"
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def output(self) -> str:
        return self._output.read_text()

    @property
    def errors(self) -> str:
        return self._errors.read_text()

    @property
    def signals(self) -> list[str]:
        """The signals that `signal_server.py` has got."""
        return re.findall(r"^got (\w+)", self.output, re.MULTILINE)

    @property
    def application_pids(self) -> list[int]:
        return [int(pid) for pid in re.findall(r"^started (\d+)", self.output, re.MULTILINE)]

    @property
    def agent_pid(self) -> int | None:
        processes = read_processes(self.process.pid)
        return next((each.pid for each in processes if "--wait-for-port" in each.arguments), None)

    def server(self, *options: str, host: str = "") -> list[str]:
        """Return the command line of `signal_server.py`."""
        script = APPLICATIONS / "signal_server.py"
        return [sys.executable, "-IS", str(script), host or self.host, str(PORT), *options]

    def run(self, *command: str | bytes, **options: object) -> subprocess.CompletedProcess[bytes]:
        """Run a one-off command under ``gossip run``."""
        return subprocess.run(
            [*RUN, *command],
            env=self.variables,
            capture_output=True,
            timeout=TIMEOUT,
            check=False,
            start_new_session=True,
            **options,
        )

    def start(self, *command: str, entrypoint: tuple[str, ...] = RUN) -> None:
        """Start the parent without a terminal."""
        with self._output.open("ab") as output, self._errors.open("ab") as errors:
            self.process = subprocess.Popen(
                [*entrypoint, *command],
                env=self.variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                start_new_session=True,
            )

    def wait_for(self, text: str, count: int = 1) -> None:
        """Wait until the two output streams contain `text` `count` times."""
        eventually(
            lambda: (self.output + self.errors).count(text) >= count,
            TIMEOUT,
            lambda: f"{text!r} in:\n{self.output}{self.errors}",
        )

    def wait_for_agent(self, count: int = 1) -> None:
        """Wait until the application has started, and `count` agents have run."""
        self.wait_for("started")
        self.wait_for("agent running", count)

    def members(self) -> dict[str, str]:
        """Return the agent's member list, which is empty if the agent does not respond."""
        return Agent("app", self.host, OURS, self.process, self._errors).statuses()

    def signal(self, number: int) -> None:
        self.process.send_signal(number)

    def wait(self) -> int:
        return self.process.wait(TIMEOUT)

    def kill(self) -> None:
        """Kill the parent and its descendants."""
        if self.process is not None and self.process.poll() is None:
            for process in read_processes(self.process.pid):
                with suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGKILL)
            self.wait()
