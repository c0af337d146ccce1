"""HAProxy in front of a cluster, driven by gossip-lb or by Serf with `serf_handler.sh`.

Both are observed in the same way, through haproxy.cfg and HAProxy's Runtime API. A site must run in a trial's
namespaces, because it does not stop its processes.
"""

import re
import shlex
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from benchmarks.comparison.cluster import POLL_INTERVAL, START_LIMIT, Agent, Cluster, TrialFailedError
from benchmarks.comparison.figures import NEVER
from lb.haproxy.api.blocking_socket import send_command
from tests.support.waiting import accepts_connections

PROXY_PORT, SERVER_PORT = 8080, 8000
HANDLER = Path(__file__).with_name("serf_handler.sh")
SWAP_POLL_INTERVAL = 0.003
"""Seconds between two reads of haproxy.cfg. This is the resolution of the time of a swap."""
SWAP_TIMEOUT = 45.0
RUNNING = "2"
"""The ``srv_op_state`` of a server that is UP."""
READY = "0"
"""The ``srv_admin_state`` of a server that is not drained."""
FORCED_MAINTENANCE = 0x01
"""The bit of ``srv_admin_state`` that ``set server ... state maint`` sets."""
WEB_SERVER = """\
global
    nbthread 1
    maxconn 500
defaults
    mode http
    timeout client 30s
frontend web
    bind {host}:{port}
    http-request return status 200 content-type text/plain string served
"""
_SERVER_LINE = re.compile(rf" server \S+ (\S+):{SERVER_PORT} ")


class Site:
    """A running load balancer. New agents of `cluster` join it, and advertise a web server."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.changed_at = 0.0
        """The Unix time at which the latest measured change began."""
        self._directory = directory
        self._web_servers: dict[str, subprocess.Popen[bytes]] = {}
        self.address = cluster.seed = cluster.network.balancer
        cluster.options = (f"-tag=svc.web={SERVER_PORT}",)
        command = self._serf_command() if cluster.contender.is_serf else self._gossip_lb_command()
        self._balancer = Agent(cluster.contender, "lb", self.address, command)
        self._balancer.connect().close()
        self._require(self.worker_pid, "HAProxy did not start")

    def start_web_server(self, host: str) -> None:
        """Start a process that serves HTTP at the address `host`."""
        config = self._directory / f"web-{host}.cfg"
        config.write_text(WEB_SERVER.format(host=host, port=SERVER_PORT))
        command = self.cluster.network.command_on(host, ["haproxy", "-q", "-db", "-f", str(config)])
        self._web_servers[host] = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        self._require(lambda: accepts_connections(host, SERVER_PORT), f"no web server started at {host}")

    def kill_web_server(self, host: str) -> None:
        """Kill the web server at the address `host`."""
        process = self._web_servers.pop(host)
        process.kill()
        process.wait()

    def worker_pid(self) -> int:
        """Return the process ID of HAProxy's current worker."""
        return int(re.findall(r"^Pid: (\d+)", self._send("show info"), re.MULTILINE)[0])

    def written_at(self, limit: float, interval: float = POLL_INTERVAL) -> float:
        """Wait until haproxy.cfg has exactly the cluster's servers. Return the time, or `NEVER`."""
        return self._time_of(self._is_written, limit, interval)

    def swapped_at(self) -> float:
        """Wait until haproxy.cfg and the worker have exactly the cluster's servers, and all are UP.

        Return the time, or `NEVER`.
        """
        return self._time_of(self._is_swapped, SWAP_TIMEOUT, SWAP_POLL_INTERVAL)

    def wait_until_swapped(self) -> None:
        """Wait like `swapped_at`, but fail the trial at a timeout."""
        self._require(self._is_swapped, "HAProxy did not get the cluster's servers")

    def in_rotation_at(self, host: str, limit: float) -> float:
        """Wait until HAProxy sends requests to `host`. Return the time, or `NEVER`."""

        def is_in_rotation() -> bool:
            server = self._servers().get(host, {})
            return server.get("srv_op_state") == RUNNING and server["srv_admin_state"] == READY

        return self._time_of(is_in_rotation, limit, POLL_INTERVAL)

    def written_hosts(self) -> set[str]:
        """Return the addresses of the servers in haproxy.cfg."""
        return set(_SERVER_LINE.findall((self._directory / "haproxy.cfg").read_text()))

    def _is_written(self) -> bool:
        return self.written_hosts() == {agent.host for agent in self.cluster.agents}

    def _is_swapped(self) -> bool:
        if not self._is_written():
            return False
        servers = self._servers().items()
        # The server of a failed member stays in the worker, in maintenance.
        states = {host: each["srv_op_state"] for host, each in servers if not _is_in_maintenance(each)}
        return states == {agent.host: RUNNING for agent in self.cluster.agents}

    def _servers(self) -> dict[str, dict[str, str]]:
        _version, head, *lines = self._send("show servers state").strip().splitlines()
        columns = head.removeprefix("#").split()
        servers = [dict(zip(columns, line.split(), strict=False)) for line in lines]
        return {server["srv_addr"]: server for server in servers if server["srv_name"] != "lb:wait"}

    def _send(self, command: str) -> str:
        response = send_command(self._directory / "admin.sock", command, SWAP_TIMEOUT)
        if not response.endswith("\n\n"):
            raise ConnectionError(f"HAProxy closed the connection during {command!r}")
        return response

    def _require(self, condition: Callable[[], object], problem: str) -> None:
        if self._time_of(condition, START_LIMIT, SWAP_POLL_INTERVAL) == NEVER:
            raise TrialFailedError(f"{problem}: {self._balancer.log.tail}")

    def _time_of(self, condition: Callable[[], object], limit: float, interval: float) -> float:
        deadline = time.monotonic() + limit
        while time.monotonic() < deadline:
            with suppress(OSError):  # HAProxy is starting or reloading
                if condition():
                    return time.monotonic()
            if self._balancer.process.poll() is not None:
                raise TrialFailedError(f"the load balancer has exited: {self._balancer.log.tail}")
            time.sleep(interval)
        return NEVER

    def _serf_command(self) -> list[str]:
        arguments = (
            HANDLER,
            self._directory,
            f"{self.address}:7373",
            f"{self.address}:{PROXY_PORT}",
            SERVER_PORT,
        )
        handler = f"member-join,member-leave,member-failed,member-update={shlex.join(map(str, arguments))}"
        return self.cluster.contender.agent("lb", self.address, f"-event-handler={handler}")

    def _gossip_lb_command(self) -> list[str]:
        flags = {
            "node": "lb",
            "bind": self.address,
            "rpc-addr": f"{self.address}:7373",
            "listen": f"{self.address}:{PROXY_PORT}",
            "config-path": self._directory / "haproxy.cfg",
            "master-socket": self._directory / "master.sock",
            "admin-socket": self._directory / "admin.sock",
        }
        command = [f"{self.cluster.contender.program}-lb", "run", "--start-haproxy"]
        return command + [f"--{flag}={value}" for flag, value in flags.items()]


def _is_in_maintenance(server: dict[str, str]) -> bool:
    return bool(int(server["srv_admin_state"]) & FORCED_MAINTENANCE)
