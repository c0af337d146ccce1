"""The demo's cluster: the load balancer, HAProxy, and the web servers with their agents.

`ChildProcesses` manages the child processes. Each process has its own session and its own log file.
"""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import trio

from lb.demo.log_reader import LogReader
from lb.demo.sandbox import GOSSIP_PORT, HTTP_PORT, RPC_PORT, STATS_PORT, Sandbox
from lb.haproxy.process.discovery import RECORD_NAME, ProcessRecord
from lb.system.probes import find_accepting

LB = "lb"
LISTEN_TIMEOUT = 15.0
_POLL = 0.02

STOP_TIMEOUT = 6.0
KILL_TIMEOUT = 5.0


class ChildProcesses:
    """Starts and stops processes by name. Call `stop_all` at the end, so that no process is left."""

    def __init__(self) -> None:
        self.by_name: dict[str, trio.Process] = {}

    async def start(self, name: str, command: Sequence[str], log: Path) -> trio.Process:
        """Start `command` and redirect its output to the file `log`.

        Raises:
            OSError: the command cannot be executed.
        """
        with log.open("wb") as sink:
            return await self._start(name, command, sink.fileno(), sink.fileno())

    async def start_with_pipe(self, name: str, command: Sequence[str]) -> trio.Process:
        """Start `command` with its standard error connected to a pipe, which the caller must read.

        Raises:
            OSError: the command cannot be executed.
        """
        return await self._start(name, command, subprocess.DEVNULL, subprocess.PIPE)

    async def stop(self, name: str) -> bool:
        """Send SIGTERM, twice if necessary, and wait. Return False if the process is still running."""
        process = self.by_name[name]
        for _ in range(2):
            process.terminate()
            with trio.move_on_after(STOP_TIMEOUT):
                await process.wait()
                return True
        return False

    async def stop_all(self) -> None:
        """Kill the processes that are still running, with their children."""
        for process in self.by_name.values():
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        with trio.move_on_after(KILL_TIMEOUT):
            for process in self.by_name.values():
                await process.wait()

    async def _start(self, name: str, command: Sequence[str], stdout: int, stderr: int) -> trio.Process:
        process = await trio.lowlevel.open_process(
            list(command),
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            # Ctrl-C in the terminal must reach only the demo, which stops its children in order.
            start_new_session=True,
        )
        self.by_name[name] = process
        return process


class DemoCluster:
    """Starts, kills and stops the cluster's processes by host name, such as ``web-3``."""

    def __init__(self, sandbox: Sandbox, log_reader: LogReader) -> None:
        self.sandbox = sandbox
        self._log_reader = log_reader
        self._processes = ChildProcesses()

    async def start_lb(self, nursery: trio.Nursery) -> None:
        """Start the load balancer, which starts HAProxy."""
        sandbox = self.sandbox
        process = await self._processes.start_with_pipe(
            LB,
            [
                *(sys.executable, "-m", "lb", "run", "--start-haproxy", "--stop-haproxy-on-exit"),
                *("--node", LB, "--profile", "lan"),
                *(
                    "--bind",
                    f"{sandbox.lb_host}:{GOSSIP_PORT}",
                    "--rpc-addr",
                    f"{sandbox.lb_host}:{RPC_PORT}",
                ),
                *("--config-path", str(sandbox.config), "--listen", f"{sandbox.lb_host}:{HTTP_PORT}"),
                *("--stats-bind", f"{sandbox.lb_host}:{STATS_PORT}"),
                *("--master-socket", str(sandbox.master_socket), "--admin-socket", str(sandbox.admin_socket)),
                *("--min-reload-interval", "1s", "--log-format", "json"),
            ],
        )
        assert process.stderr is not None
        nursery.start_soon(self._log_reader.watch, process.stderr, sandbox.log(LB))

    async def start_web(self, number: int) -> None:
        """Start a web server, wait until it listens, and then start its agent."""
        await self._start_server(f"web-{number}", number)
        command = [sys.executable, "-m", "gossip", "agent", "--retry-interval", "1s"]
        await self._start_agent(f"web-{number}", number, command)

    async def start_serf(self, number: int) -> None:
        """Start a web server whose agent is HashiCorp's Serf."""
        await self._start_server(f"serf-{number}", number)
        await self._start_agent(f"serf-{number}", number, ["serf", "agent", "-retry-interval=1s"])

    async def deploy(self, number: int) -> int:
        """Restart a web server with `gossip deploy`, and return the exit code of that command.

        The deploy's command stops the web server. This method then starts the new process, as a service
        manager would.
        """
        name = f"web-{number}"
        deploy, pid = f"{name}-deploy", self._processes.by_name[name].pid
        command = [
            *(sys.executable, "-m", "gossip", "deploy"),
            *("--rpc-addr", f"{self.sandbox.host(number)}:{RPC_PORT}"),
            *("--", "sh", "-c", f"kill {pid}; while kill -0 {pid} 2>/dev/null; do sleep 0.05; done"),
        ]
        await self._processes.start(deploy, command, self.sandbox.log(deploy))

        async def restart_after_exit() -> None:
            await self._processes.by_name[name].wait()
            await self._start_server(name, number)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(restart_after_exit)
            exit_code = await self._processes.by_name[deploy].wait()
            nursery.cancel_scope.cancel()
        return exit_code

    def kill(self, name: str) -> None:
        """Send SIGKILL to a web server and its agent, as if their host had lost power."""
        for process in (name, _agent(name)):
            self._processes.by_name[process].send_signal(signal.SIGKILL)

    def stop_agent(self, name: str) -> None:
        """Send SIGTERM to a host's agent, which then leaves the cluster gracefully and exits."""
        self._processes.by_name[_agent(name)].send_signal(signal.SIGTERM)

    def has_left(self, name: str) -> bool:
        """Return whether the host's agent has exited."""
        return self._processes.by_name[_agent(name)].poll() is not None

    async def stop_server(self, name: str) -> bool:
        """Stop a web server gracefully. Return False if it does not exit in time."""
        return await self._processes.stop(name)

    async def stop_all(self) -> None:
        """Stop every process, including HAProxy, which survives the death of the load balancer."""
        if LB in self._processes.by_name:
            await self._processes.stop(LB)
        await self._processes.stop_all()
        if master := await trio.to_thread.run_sync(ProcessRecord(self.sandbox.directory / RECORD_NAME).find):
            with suppress(ProcessLookupError):
                os.killpg(master.pid, signal.SIGKILL)

    async def _start_server(self, name: str, number: int) -> None:
        host = self.sandbox.host(number)
        command = [sys.executable, "-m", "lb.demo.web", "--bind", f"{host}:{HTTP_PORT}", "--name", name]
        await self._processes.start(name, command, self.sandbox.log(name))

    async def _start_agent(self, name: str, number: int, command: list[str]) -> None:
        """Start an agent once its web server listens. Both gossip and Serf accept these flags."""
        host = self.sandbox.host(number)
        with trio.fail_after(LISTEN_TIMEOUT):
            while not await find_accepting([(host, HTTP_PORT)]):  # noqa: ASYNC110 - another process listens
                await trio.sleep(_POLL)
        flags = [
            *(f"-node={name}", f"-bind={host}:{GOSSIP_PORT}", f"-rpc-addr={host}:{RPC_PORT}"),
            *("-profile=lan", "-tag", "role=backend", "-tag", f"port={HTTP_PORT}"),
            f"-retry-join={self.sandbox.lb_host}:{GOSSIP_PORT}",
        ]
        await self._processes.start(_agent(name), [*command, *flags], self.sandbox.log(_agent(name)))


def has_serf() -> bool:
    """Return whether HashiCorp's Serf is installed."""
    return shutil.which("serf") is not None


def _agent(name: str) -> str:
    return f"{name}-agent"
