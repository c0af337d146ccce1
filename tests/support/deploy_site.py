"""Hosts for tests of ``gossip deploy``: each has a real agent, and web servers that the test controls."""

import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, Self

from gossip.drain.holds import Hold, holds_in
from tests.support import forked
from tests.support.agents import OURS, Agent, Agents, agents, free_block
from tests.support.lb_cluster import BALANCER, TIMEOUT, BalancedSite, balanced_site
from tests.support.urls import urlopen
from tests.support.waiting import eventually


class Application(ThreadingHTTPServer):
    """A web server. It responds to /health with `health`, and counts and answers the rest with `status`."""

    def __init__(self, host: str, port: int) -> None:
        super().__init__((host, port), _Handler)
        self.health = self.status = 200
        self.requests = 0
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def handle_error(self, *_: Any) -> None:
        """Ignore the connection resets of HAProxy's health checks."""

    def wait_for_requests(self) -> None:
        """Wait until more requests have arrived."""
        before = self.requests
        eventually(lambda: self.requests > before + 1, TIMEOUT, f"requests at {self.server_address}")

    def is_idle(self) -> bool:
        """Return whether no request arrives for a moment."""
        before = self.requests
        time.sleep(0.3)
        return self.requests == before


class _Handler(BaseHTTPRequestHandler):
    server: Application

    def do_GET(self) -> None:
        is_check = self.path == "/health"
        self.server.requests += not is_check
        self.send_response(self.server.health if is_check else self.server.status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class Client(threading.Thread):
    """Sends requests sequentially, each on a new connection."""

    def __init__(self, url: str) -> None:
        super().__init__()
        self._url, self._ends = url, threading.Event()
        self.answers, self.failures = 0, list[str]()

    def run(self) -> None:
        while not self._ends.wait(0.01):
            try:
                with urlopen(self._url, timeout=20) as answer:
                    answer.read()
                self.answers += 1
            except OSError as error:
                self.failures.append(f"{time.strftime('%X')} {error}")

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ends.set()
        self.join()


class PausedDeploy:
    """A ``gossip deploy`` process whose command runs until `finish` is called, or for a minute."""

    def __init__(self, folder: Path, command: list[str]) -> None:
        self._folder = folder
        script = 'cd "$0"; touch started; for _ in $(seq 3000); do [ -e end ] && exit; sleep 0.02; done'
        self.process = forked.start([*command, "--", "sh", "-c", script, str(folder)], folder / "log")

    @property
    def log(self) -> str:
        return (self._folder / "log").read_text()

    @property
    def has_started(self) -> bool:
        return (self._folder / "started").exists()

    def wait_for_command(self) -> Self:
        eventually(lambda: self.has_started or self.process.poll() is not None, TIMEOUT, "the command")
        assert self.has_started, self.log
        return self

    def end_command(self) -> None:
        (self._folder / "end").touch()

    def finish(self) -> int:
        """Let the command exit with 0, and return the exit code of the deploy."""
        self.end_command()
        return self.process.wait(TIMEOUT)


class DeploySite:
    """A load balancer, and the hosts that `add` has started."""

    def __init__(self, balanced: BalancedSite, cluster: Agents, cleanup: ExitStack) -> None:
        self.balanced = balanced
        self.agents: dict[str, Agent] = {}
        self.applications: dict[str, list[Application]] = {}
        self._cluster, self._cleanup, self._block = cluster, cleanup, free_block()
        self._flags: dict[str, tuple[str, ...]] = {}

    def add(
        self, name: str, *tags: str, ports: tuple[int, ...] = (8001,), program: tuple[str, ...] = OURS
    ) -> None:
        """Start a host with an application on each of `ports`. Without `tags`, they are the service web."""
        host = f"{self._block}.{len(self.agents) + 1}"
        self.applications[name] = [self._cleanup.enter_context(Application(host, port)) for port in ports]
        for application in self.applications[name]:
            self._cleanup.callback(application.shutdown)
        tags = tags or ("svc.web=" + " ".join(f":{port}" for port in ports),)
        self._flags[name] = (
            "-profile=local",
            f"-join={self.balanced.block}.1",
            *(f"-tag={tag}" for tag in tags),
        )
        self.agents[name] = self._cluster.start(program, name, *self._flags[name], host=host)

    def restart_agent(self, name: str) -> None:
        """Kill an agent and start it again."""
        old = self.agents[name]
        old.signal(signal.SIGKILL)
        old.wait(TIMEOUT)
        self.agents[name] = self._cluster.start(old.program, name, *self._flags[name], host=old.host)

    def holds(self, name: str) -> list[Hold]:
        """Return the holds in an agent's own tags."""
        return holds_in(self.agents[name].members()[name].tags)

    def deploy(self, name: str, *flags: str, client: tuple[str, ...] = OURS) -> PausedDeploy:
        """Start a deploy on the host `name`."""
        command = [*client, "deploy", f"--rpc-addr={self.agents[name].rpc}", *flags]
        deploy = PausedDeploy(Path(mkdtemp(dir=self.balanced.folder)), command)
        self._cleanup.callback(deploy.end_command)
        self._cleanup.callback(deploy.process.kill)
        return deploy

    @contextmanager
    def under_load(self) -> Iterator[Client]:
        """Send requests during the block, which begins once every application gets some. None may fail."""
        servers = sum(map(len, self.applications.values()))

        def all_are_up() -> bool:
            return [row["haproxy"] for row in self.balanced.ask("/v1/lb")["servers"]].count("UP") == servers

        eventually(all_are_up, TIMEOUT, "all servers to be UP")
        with Client(f"http://{self.balanced.block}.1:8080/") as client:
            for applications in self.applications.values():
                for application in applications:
                    application.wait_for_requests()
            yield client
        assert client.failures == []


@contextmanager
def deploy_site(folder: Path, balancer: tuple[str, ...] = BALANCER) -> Iterator[DeploySite]:
    """Yield a site without hosts, whose load balancer checks /health."""
    with (
        balanced_site(
            folder, balancer, {"health-check": "/health"} if balancer == BALANCER else {}
        ) as balanced,
        agents(folder) as cluster,
        ExitStack() as cleanup,
    ):
        yield DeploySite(balanced, cluster, cleanup)
