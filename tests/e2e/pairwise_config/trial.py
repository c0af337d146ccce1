"""Runs one row of settings: both programs are started, used, reloaded, stopped and started again.

The row runs in new namespaces, which are removed afterwards. The network namespaces give each program its own
host on a switch. The mount namespace makes the default paths available. The PID namespace ensures that no
process is left.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import urllib.request
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from urllib.error import URLError

from gossip.errors import GossipError
from gossip.ipc.client import Client
from gossip.serving.endpoint import parse_listener
from tests.e2e.pairwise_config.program import (
    Command,
    Settings,
    command_for,
    filled,
    first_backend,
    user_managed_config,
    write_files,
)
from tests.e2e.pairwise_config.values import KEY
from tests.support import haproxy_program
from tests.support.forked import Forked, Process, ask, enter, is_ours
from tests.support.http_client import urlopen
from tests.support.netns import Namespaces, run
from tests.support.waiting import WaitTimeoutError, eventually

TIMEOUT = 120.0
"""The timeout for every wait, in seconds. It is long because the rest of the suite may be running too."""
WEB_PORT = 8000
_FAULTS = re.compile(r"Traceback|this is a bug|level=error|\"level\": ?\"error\"|ResourceWarning")


class FaultError(Exception):
    """A failure that a user would report as a bug."""


class Host:
    """A host on the switch, and its processes."""

    def __init__(self, name: str, net: Namespaces, folder: Path) -> None:
        self.name, self.folder = name, folder / name
        self.folder.mkdir()
        self.folder.chmod(0o755)
        self.space, self.address = net.place()
        self.processes: dict[str, Process] = {}

    def start(self, log: str, *words: str, variables: dict[str, str] | None = None) -> Process:
        """Start a process; its output is appended to a log."""
        variables = {**_plain_environment(), **(variables or {})}
        if is_ours(words):
            self.processes[log] = Forked(words, self.log(log), env=variables, prepare=self.inside)
        else:
            with self.log(log).open("ab") as sink:
                self.processes[log] = subprocess.Popen(
                    ["nsenter", f"--net=/run/netns/{self.space}", *words],
                    stdout=sink, stderr=sink, stdin=subprocess.DEVNULL, env=variables, cwd=self.folder,
                )  # fmt: skip
        return self.processes[log]

    @property
    def inside(self) -> Callable[[], None]:
        """Return a function that moves the calling process to this host."""
        return partial(enter, self.space, self.name, self.folder)

    def log(self, name: str) -> Path:
        """Return the path of a log."""
        return self.folder / f"{name}.log"


def _plain_environment() -> dict[str, str]:
    return {key: value for key, value in os.environ.items() if not key.startswith(("GOSSIP", "SERF"))}


class Program:
    """`gossip agent` or `gossip-lb run`, with the settings of one row."""

    def __init__(self, host: Host, module: str, settings: Settings, peer: str, rng: Random) -> None:
        self.host, self.module = host, module
        places = {"host": host.address, "peer": peer, "name": host.name, "backend": first_backend(settings)}
        found = filled(settings, host.folder, **places)
        assert isinstance(found, dict)
        self.settings: dict[str, object] = found
        write_files(host.folder, self.settings)
        self.command: Command = command_for(module, self.settings, host.folder, rng)
        self.node = str(self.settings.get("agent.node_name", host.name))
        self.process: Process | None = None
        self.code = 0  # of the last command

    def start(self) -> None:
        """Start the program."""
        command = "run" if self.module == "lb" else "agent"
        words = self.command.words(command, *self.command.flags, *self.command.lb_flags)
        self.process = self.host.start(command, *words, variables=dict(self.command.variables))

    def check(self) -> None:
        """Raise `FaultError` if the program has exited or has logged an error."""
        assert self.process is not None
        if (code := self.process.poll()) is not None:
            raise FaultError(f"{self} ended with {code}: {self.last_lines()}")
        if found := [line for line in self.read_log().splitlines() if _FAULTS.search(line)]:
            raise FaultError(f"{self} logged: {found[0][:1000]}")

    def read_log(self) -> str:
        """Return the program's log."""
        return self.host.log("run" if self.module == "lb" else "agent").read_text(errors="replace")

    def last_lines(self) -> str:
        """Return the last lines of the program's log."""
        return "\n".join(self.read_log().splitlines()[-4:])[-1500:]

    def ask(self, *words: str, codes: tuple[int, ...] = (0,)) -> str:
        """Run a client command against the program, and return the output."""
        program = "lb" if words[0] in ("status", "plan", "check", "history") else "gossip"
        command = (sys.executable, "-m", program, *words)
        variables = {**_plain_environment(), **self.command.variables}
        try:
            done = ask(command, TIMEOUT, env=variables, prepare=self.host.inside)
        except subprocess.TimeoutExpired:
            raise FaultError(f"'{' '.join(words)}' hangs at {self}") from None
        self.code = done.returncode
        if done.returncode not in codes or _FAULTS.search(done.stderr):
            text = f"{done.stdout[-600:]}{done.stderr[-600:]}"
            raise FaultError(f"'{' '.join(words)}' at {self} ended with {done.returncode}: {text}")
        return done.stdout

    def stop(self) -> None:
        """Stop the program gracefully. Raise `FaultError` if it does not exit cleanly."""
        assert self.process is not None
        leaves = self.settings.get("agent.leave_on_terminate", True)
        self.process.terminate()
        try:
            code = self.process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise FaultError(f"{self} does not stop: {self.last_lines()}") from None
        if code != (0 if leaves else 1):
            raise FaultError(f"{self} was stopped, and ended with {code}: {self.last_lines()}")

    def __str__(self) -> str:
        return "gossip-lb" if self.module == "lb" else "the agent"


class Trial:
    """The cluster for one row: a member with a web server, an agent, and a load balancer with HAProxy."""

    def __init__(self, settings: Settings, folder: Path, rng: Random) -> None:
        self.settings = settings
        self.net = Namespaces(folder)
        self.net.join_switch()
        self.peer = Host("web", self.net, folder)
        self.lb = Program(Host("lb", self.net, folder), "lb", settings, self.peer.address, rng)
        self.agent = Program(Host("a", self.net, folder), "gossip", settings, self.peer.address, rng)
        self.programs = (self.agent, self.lb)
        self.target = Path(str(settings_of(self.lb, "lb.config_path", "/etc/haproxy/haproxy.cfg")))

    def run(self) -> None:
        """Start, use, reload, stop and restart both programs."""
        self._start_peer()
        self._start_applications()
        if self._is_user_managed:
            self.target.write_text(user_managed_config(self.lb.settings))
        for is_first in (True, False):
            for program in self.programs:
                program.start()
            self._start_haproxy()
            self._join()
            self._request()
            self._use_balancer(is_first)
            if is_first:
                self._reload()
            self._use_agent(is_first)
            for program in self.programs:
                program.stop()

    @property
    def _is_user_managed(self) -> bool:
        """Return whether this row uses a user-managed haproxy.cfg, which not all settings allow."""
        given = self.settings.keys()
        if "lb.template" in given:
            return False
        useless = {"lb.listen", "lb.stats_bind", "lb.health_check", "lb.trusted_proxies"} & given
        return "lb.take_over" in given or ("lb.backends" in given and not useless)

    def _start_peer(self) -> None:
        get = self.lb.settings.get
        tags = {str(get("lb.role_tag", "role")): str(get("lb.role", "backend"))}
        if "lb.default_port" not in self.settings:
            tags[str(get("lb.port_tag", "port"))] = str(WEB_PORT)
        if "lb.weight_tag" in self.settings:
            tags[str(get("lb.weight_tag"))] = "3"
        if "lb.backend_tag" in self.settings:
            tags[str(get("lb.backend_tag"))] = first_backend(self.settings)
        flags = [f"-tag={key}={value}" for key, value in tags.items()]
        if self.settings.keys() & {"agent.encrypt_key", "agent.encrypt_file", "agent.keyring_file"}:
            flags.append(f"-encrypt={KEY}")
        program = ("serf",)
        if "agent.label" in self.settings:  # which Serf's program has not
            program = (sys.executable, "-m", "gossip")
            flags.append(f"--label={get('agent.label')}")
        host = self.peer
        host.start("web", sys.executable, "-m", "http.server", str(WEB_PORT))
        flags += [f"-node={host.name}", f"-bind={host.address}", f"-rpc-addr={host.address}:7373"]
        host.start("peer", *program, "agent", *flags)
        eventually(lambda: self._seen(), TIMEOUT, "the peer")

    def _start_applications(self) -> None:
        """Serve each service that the programs advertise, because it may belong to a backend."""
        for program in self.programs:
            for name, address in program.settings.get("agent.services", {}).items():
                program.host.start(name, sys.executable, "-m", "http.server", address.rpartition(":")[2])

    def _seen(self) -> dict[str, str]:
        """Return the status of each member, as the peer sees it."""
        with suppress(GossipError), Client(f"{self.peer.address}:7373") as client:
            return {member.name: member.status for member in client.members()}
        return {}

    def _start_haproxy(self) -> None:
        """Start HAProxy as an init system would, if gossip-lb does not."""
        if "lb.start_haproxy" in self.settings or "haproxy" in self.lb.host.processes:
            return
        self._until(self.target.exists, "haproxy's file")
        master = settings_of(self.lb, "lb.master_socket", "/run/haproxy/master.sock")
        self.lb.host.start(
            "haproxy", *haproxy_program.command_line(self.target, master_socket=f"{master},mode,600")
        )

    def _until(self, condition: Callable[[], object], what: str) -> None:
        """Wait for `condition`, and fail early if either program exits or logs an error."""

        def holds() -> bool:
            for program in self.programs:
                program.check()
            return bool(condition())

        try:
            eventually(holds, TIMEOUT, what)
        except (FaultError, WaitTimeoutError) as fault:
            raise FaultError(f"{fault}\n{self.lb.last_lines()}\n{self.agent.last_lines()}") from None

    def _join(self) -> None:
        """Wait until the peer sees both programs. The peer joins them if they have no seed."""
        joins = self.settings.keys() & {"agent.start_join", "agent.retry_join"}

        def are_seen() -> bool:
            seen = self._seen()
            missing = [p for p in self.programs if seen.get(p.node) != "alive"]
            if missing and not joins:
                with suppress(GossipError), Client(f"{self.peer.address}:7373") as client:
                    client.join([program.host.address for program in missing])
            return not missing

        self._until(are_seen, "the member to see both programs")

    def _request(self) -> None:
        """Send a request to the address on which HAProxy listens according to haproxy.cfg."""
        host, answer = self.lb.host.address, [""]
        listener = re.compile(rf"^\s*bind (?:\*|{re.escape(host)})?:(\d+)", re.MULTILINE)

        def is_answered() -> bool:
            try:
                (port, *_) = listener.findall(self.target.read_text()) or ["80"]
                urlopen(f"http://{host}:{port}/", timeout=5).close()
            except OSError as error:
                answer[0] = f"{error} at port {port}"
                return False
            return True

        try:
            self._until(is_answered, "an answer through haproxy")
        except (FaultError, WaitTimeoutError) as fault:
            raise FaultError(f"{answer[0]}: {fault}") from None

    def _use_agent(self, all_commands: bool) -> None:
        """List the agent's members. If `all_commands` is set, run the agent's other commands too."""
        get = self.agent.settings.get
        if address := str(get("agent.rpc_addr", "127.0.0.1:7373")):
            to = [f"-rpc-addr={'127.0.0.1' * address.startswith(':')}{address}"]
            to += [f"-rpc-auth={get('agent.rpc_auth')}"] if get("agent.rpc_auth") else []
            everybody = {"web", *(program.node for program in self.programs)}

            def sees_all() -> bool:
                asked = self.agent.ask(
                    "members", *to, "-format=json", codes=(0, 1)
                )  # 1: it is still starting
                members = json.loads(asked)["members"] if asked else []
                return everybody <= {row["name"] for row in members if row["status"] == "alive"}

            self._until(sees_all, f"the agent to see {', '.join(everybody)}")
            if all_commands:
                self.agent.ask("tags", *to, "-set", "asked=yes")
                self.agent.ask("event", *to, "deploy", "now")
                self.agent.ask("info", *to)
                answer = self.agent.ask("query", *to, "-timeout=1s", "uptime")
                if "Total Acks: 3" not in answer:
                    raise FaultError(f"not everybody has got a query: {answer}")
        if get("agent.record") and all_commands:
            assert self.agent.process is not None
            self.agent.process.send_signal(signal.SIGUSR1)
            folder = Path(str(get("agent.record_dir", self.agent.host.folder)))
            self._until(lambda: [*folder.glob("*.recording")], "a recording")
            self.agent.ask("sim", "replay-recording", *map(str, folder.glob("*.recording")))
        if site := str(get("agent.http", "")):
            place = parse_listener(site, 7374)
            host = self.agent.host.address if place.host == "0.0.0.0" else place.host
            request = urllib.request.Request(f"http://{host}:{place.port}/metrics")
            secret = b64encode(str(get("agent.http_auth")).encode()).decode()
            request.add_header("Authorization", f"Basic {secret}")

            def is_served() -> bool:
                with suppress(URLError):  # it is still starting
                    urlopen(request, timeout=TIMEOUT).close()
                    return True
                return False

            self._until(is_served, "the agent's page")

    def _use_balancer(self, all_commands: bool) -> None:
        """Get the load balancer's status. If `all_commands` is set, run its other commands too."""
        flags = self.lb.command.lb_flags
        where = [flag for flag in flags if flag.startswith(("--config-path", "--lb-config"))]
        latest = [""]

        def does(*words: str) -> Callable[[], bool]:
            """Return whether a command succeeds. It can fail temporarily during a configuration update."""

            def ask() -> bool:
                latest[0] = self.lb.ask(*words, codes=(0, 1, 3, 4))
                lacks_member = re.search(
                    "no request to backend api can|^CRITICAL: api: no servers", latest[0]
                )
                return self.lb.code == 0 or bool(lacks_member)

            return ask

        try:
            self._until(does("status", *where), "a status without a complaint")
            if all_commands:
                self.lb.ask("plan", *where)
                self._until(does("check", *flags), "a check without a complaint")
        except (FaultError, WaitTimeoutError) as fault:
            raise FaultError(f"{fault}\n{latest[0]}") from None

    def _reload(self) -> None:
        """Edit haproxy.cfg, reload both programs, and check that they still work."""
        if self._is_user_managed and "lb.take_over" not in self.settings:
            self.target.write_text(self.target.read_text().replace("client 30s", "client 31s"))
        for program in self.programs:
            assert program.process is not None
            program.process.send_signal(signal.SIGHUP)
        if self.settings.get("agent.log_level", "INFO") in ("INFO", "DEBUG", "TRACE"):
            for program in self.programs:
                self._until(
                    lambda p=program: "configuration reloaded" in p.read_log(), f"the reload of {program}"
                )
        self._request()
        self._join()


def settings_of(program: Program, name: str, default: str) -> object:
    """Return a setting of a program."""
    return program.settings.get(name, default)


@contextmanager
def isolate_default_paths() -> Iterator[None]:
    """Give this run private copies of the default paths. Call this only inside new namespaces."""
    run("ip", "link", "set", "lo", "up")
    for path in ("/run", "/etc/haproxy"):
        Path(path).mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "-o", "mode=755", "none", path)
    Path("/run/haproxy").mkdir()
    yield
