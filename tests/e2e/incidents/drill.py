"""A site for causing incidents. Each host is a network namespace with its own settings files."""

import os
import signal
import subprocess
import sys
from base64 import b64encode
from contextlib import ExitStack, suppress
from functools import partial
from json import loads
from pathlib import Path

from tests.support import forked
from tests.support.isolation import network_namespace
from tests.support.load import Http, Load, Traffic
from tests.support.netns import Namespaces, run
from tests.support.paths import ROOT
from tests.support.waiting import NotReadyError, eventually

KEY = b64encode(bytes(32)).decode()
HOST = "shop.example.com"
PORT = 8001
ROUTES = f'[lb.routes]\n"{HOST}" = "shop"\n'
SETTINGS = f'[lb]\nhealth_check = "/healthz"\n{ROUTES}'
MODULES = {"gossip": "gossip", "gossip-lb": "lb"}


class Host:
    """One machine. Its processes end with `stack`."""

    def __init__(self, name: str, net: Namespaces, folder: Path, stack: ExitStack) -> None:
        self.name, self.folder, self._stack = name, folder / name, stack
        self.namespace, self.address = net.place()
        self.folder.mkdir()
        self.log = folder / f"{name}.log"
        self.env = {**os.environ, "GOSSIP_SETTINGS_DIR": str(self.folder), "GOSSIP_ENCRYPT_KEY": KEY}
        self.env["XDG_RUNTIME_DIR"] = str(self.folder)  # a drain must not outlast its test
        self._enter = partial(forked.enter, self.namespace)
        stack.callback(self.kill_all)

    def command(self, line: str) -> subprocess.CompletedProcess[str]:
        """Run a command of gossip or gossip-lb."""
        return forked.ask(_words(line), 60, env=self.env, prepare=self._enter)

    def output(self, line: str) -> str:
        done = self.command(line)
        return done.stdout + done.stderr

    def status(self) -> dict:
        if not (text := self.command("gossip-lb status --format json").stdout):
            raise NotReadyError
        return loads(text)

    def system(self, line: str) -> None:
        run("ip", "netns", "exec", self.namespace, *line.split())

    def spawn(self, *words: str, **variables: str) -> subprocess.Popen[bytes]:
        with (self.folder / "programs.log").open("ab") as log:
            process = subprocess.Popen(
                ["ip", "netns", "exec", self.namespace, *words],
                env=self.env | variables, cwd=self.folder, stdout=log, stderr=log,
            )  # fmt: skip
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def start_application(self, *flags: str, bind: str = f"0.0.0.0:{PORT}", **variables: str) -> "Host":
        variables = {"RELEASE": "v1", "HOST_NAME": self.name, "PYTHONPATH": str(ROOT), **variables}
        gunicorn = sys.executable, "-m", "gunicorn", "--preload", "--threads=4", f"--bind={bind}", *flags
        self.application = self.spawn(*gunicorn, "tests.applications.django_mistakes", **variables)
        eventually(lambda: "Booting worker" in (self.folder / "programs.log").read_text())
        return self

    def start_agent(self, settings: str = f"services = {{ shop = {PORT} }}\n", name: str = "") -> "Host":
        self.settings = self.folder / "agent.toml"
        return self._start(f"gossip agent --node {name or self.name} --retry-join 10.99.0.1", settings)

    def start_balancer(self, settings: str = SETTINGS, flags: str = "") -> "Host":
        self.settings = self.folder / "lb.toml"
        files = {
            "CONFIG": "lb.toml",
            "CONFIG_PATH": "haproxy/haproxy.cfg",
            "MASTER_SOCKET": "m",
            "ADMIN_SOCKET": "a",
        }
        (self.folder / "haproxy").mkdir(exist_ok=True)
        self.env |= {f"GOSSIP_LB_{key}": str(self.folder / name) for key, name in files.items()}
        self._start(f"gossip-lb run --start-haproxy --node {self.name} {flags}", settings)
        eventually(lambda: self.status()["digests"]["worker"], what=self.log.read_text)
        return self

    def _start(self, line: str, settings: str) -> "Host":
        self.settings.write_text(settings)
        self.process = forked.Forked(_words(line), self.log, env=self.env, prepare=self._enter)
        self._stack.callback(self.process.kill)
        return self

    def kill_all(self) -> None:
        """Kill the processes in this host's namespace."""
        for pid in subprocess.check_output(["ip", "netns", "pids", self.namespace]).split():
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)


def _words(line: str) -> list[str]:
    program, *words = line.split()
    return [sys.executable, "-m", MODULES[program], *words]


class Drill:
    """The load balancer lb-1, and further hosts that exist from their first use."""

    def __init__(self, net: Namespaces, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack, self._net = folder, stack, net
        self._hosts: dict[str, Host] = {}
        self.lb = self["lb-1"]

    def __getitem__(self, name: str) -> Host:
        if name not in self._hosts:
            self._hosts[name] = Host(name, self._net, self.folder, self.stack)
        return self._hosts[name]

    def start(
        self, settings: str = SETTINGS, *flags: str, hosts: int = 2, state: str = "UP", **variables: str
    ) -> None:
        """Start lb-1 and `hosts` web hosts, and wait until each server has `state` in HAProxy."""
        self.lb.start_balancer(settings)
        for number in range(1, hosts + 1):
            self[f"web-{number}"].start_application(*flags, **variables).start_agent()
        eventually(
            lambda: [each["haproxy"] for each in self.lb.status()["servers"]] == [state] * hosts,
            what=self.lb.log.read_text,
            interval=0.3,
        )

    def visit(self, host: str = HOST, path: str = "/", rate: float = 5, timeout: float = 5) -> Load:
        """Send requests to lb-1 until the drill ends. An incident may delay them until their `timeout`."""
        traffic = [Traffic("GET", rate, Http(host=host, path=path, port=80))]
        load = Load([self.lb.address], traffic, timeout, max_stall=timeout)
        with network_namespace(Path("/run/netns", self._net.place()[0])):
            return self.stack.enter_context(load)
