"""A model of HAProxy 2.6 without traffic, behind real command sockets. It works on a virtual clock.

The model loads haproxy.cfg and the state file, and executes the commands that change servers. It shares no
code with the product. A health check has its result at once.
"""

import re
import subprocess
import time
from collections.abc import Container, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path

import trio

from tests.support.unix_server import serving_unix

UNKNOWN_KEYWORD = "no-such-keyword"
MISSING_DIRECTORY = "/no/such/directory"
"""HAProxy cannot start a worker with a socket in this directory, although ``haproxy -c`` accepts it."""
VALIDATE_COMMAND = ("sh", "-c", f'! grep {UNKNOWN_KEYWORD} "$0"', "{file}")

START_TIME = 0.03
"""Real seconds before the model reads its file. The times of processes and files have steps of 10 ms."""

ADMIN_BITS = {"ready": 0, "maint": 1, "drain": 8}
STATE_HEADER = "1\n# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state\n"
STAT_COLUMNS = [f"unused{number}" for number in range(28)] + ["type", "addr", "check_status", "last_chk"]
for _position, _name in {0: "pxname", 1: "svname", 4: "scur", 17: "status", 27: "iid"}.items():
    STAT_COLUMNS[_position] = _name
_pids = count(5_000_000)  # no process has such an ID


def can_load(text: str) -> bool:
    """Return whether HAProxy can start a worker with the configuration `text`."""
    return UNKNOWN_KEYWORD not in text and MISSING_DIRECTORY not in text


@dataclass
class Server:
    host: str
    port: int
    id: str
    admin: int = ADMIN_BITS["ready"]
    is_checked: bool = True
    is_marked_down: bool = False


class Worker:
    """The process that has loaded `text`. The servers at the `listening` ports pass their health checks."""

    def __init__(self, text: str, listening: Container[int]) -> None:
        self.pid = next(_pids)
        self._listening = listening
        self._environment = dict(re.findall(r"(?m)^\s*setenv (\S+) (\S+)", text))
        self._variables: dict[str, str] = {}
        self._backends: dict[str, dict[str, Server]] = {}
        for words in map(str.split, text.splitlines()):
            match words:
                case ["backend" | "listen", name, *_]:
                    servers = self._backends[name] = {}
                case ["server", name, address, *options]:
                    servers[name] = Server(*_host_and_port(address), _id_in(options))
        if state_file := re.search(r"server-state-file(?:-name)? (\S+)", text):
            self._load_states(Path(state_file[1]))

    def _load_states(self, path: Path) -> None:
        for row in map(str.split, path.read_text().splitlines() if path.exists() else ()):
            if len(row) > 6 and (server := self._backends.get(row[1], {}).get(row[3])):
                server.admin = int(row[6])

    def execute(self, command: str) -> str:
        """Return the response to one command."""
        match command.split():
            case ["show", "info"]:
                return f"Name: HAProxy\nVersion: 2.6.12\nPid: {self.pid}\nCurrConns: 0\n"
            case ["show", "env", name]:
                value = self._environment.get(name)
                return "Variable not found\n" if value is None else f"{name}={value}\n"
            case ["get", "var", name]:
                value = self._variables.get(name)
                return "Variable not found.\n" if value is None else f"{name}: type=str value=<{value}>\n"
            case ["set", "var", name, value]:
                self._variables[name] = value.partition("(")[2].removesuffix(")")
            case ["show", "servers", "state", *names]:
                return self._states(names or list(self._backends))
            case ["show", "stat", proxy, types, _]:
                return self._statistics(proxy, with_servers=bool(int(types) & 4))
            case ["show", "sess"]:
                return "0x1: proto=unix_stream src=unix:1 fe=GLOBAL be=<NONE> srv=<none>\n"
            case ["show", "errors" | "fd"] | ["experimental-mode", "on"] | ["enable", "dynamic-cookie", *_]:
                pass
            case [verb, noun, full_name, *arguments] if "/" in full_name:
                backend, name = full_name.split("/")
                return self._change(self._backends[backend], name, [verb, noun, *arguments])
            case _:
                raise NotImplementedError(command)
        return ""

    def _change(self, servers: dict[str, Server], name: str, words: list[str]) -> str:
        if words[0] == "add":
            if name in servers:
                return "Already exists a server with the same name in backend.\n"
            servers[name] = Server(
                *_host_and_port(words[2]), _id_in(words), ADMIN_BITS["maint"], is_checked=False
            )
            return "New server registered.\n"
        if (server := servers.get(name)) is None:
            return "No such server.\n"
        match words:
            case ["del", "server"] if server.admin == ADMIN_BITS["maint"]:
                del servers[name]
                return "Server deleted.\n"
            case ["del", "server"]:
                return "Only servers in maintenance mode can be deleted.\n"
            case ["enable", "health"]:
                server.is_checked = True
            case ["set", "server", "state", state]:
                server.admin = ADMIN_BITS[state]
            case ["set", "server", "health", health]:
                server.is_marked_down = health == "down"
            case ["set", "server", "addr", host, "port", port]:
                server.host, server.port = host, int(port)
            case ["set", "server", "weight" | "agent", _] | [_, "agent"] | ["shutdown", *_]:
                pass
            case _:
                raise NotImplementedError(words)
        return ""

    def _is_up(self, server: Server) -> bool:
        if server.admin == ADMIN_BITS["maint"]:
            return False
        return server.port in self._listening if server.is_checked else not server.is_marked_down

    def _states(self, backends: list[str]) -> str:
        if not self._backends.keys() >= set(backends):
            return "Can't find backend.\n"
        rows = [
            f"1 {backend} {server.id} {name} {server.host} {2 * self._is_up(server)} {server.admin} "
            f"1 1 0 6 3 5 6 0 0 0 - {server.port} - 0 0 - - 0\n"
            for backend in backends
            for name, server in self._backends[backend].items()
        ]
        return STATE_HEADER + "".join(rows)

    def _statistics(self, proxy: str, *, with_servers: bool) -> str:
        rows = []
        for number, (backend, servers) in enumerate(self._backends.items(), 1):
            if proxy in ("-1", f"#{number}"):
                shared = {"pxname": backend, "iid": number, "scur": 0}
                listed = servers.items() if with_servers else ()
                rows += [shared | {"svname": name} | self._cells(server) for name, server in listed]
                rows.append(shared | {"svname": "BACKEND", "status": "UP", "type": 1})
        lines = (",".join(str(row.get(column, "")) for column in STAT_COLUMNS) for row in rows)
        return "".join(f"{line},\n" for line in (f"# {','.join(STAT_COLUMNS)}", *lines))

    def _cells(self, server: Server) -> dict[str, object]:
        cells = {"type": 2, "addr": f"{server.host}:{server.port}"}
        if server.admin == ADMIN_BITS["maint"]:
            return cells | {"status": "MAINT"}
        if self._is_up(server):
            return cells | {"status": "DRAIN" if server.admin else "UP", "check_status": "L4OK"}
        return cells | {"status": "DOWN", "check_status": "L4CON", "last_chk": "Connection refused"}


def _host_and_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def _id_in(options: list[str]) -> str:
    return options[options.index("id") + 1] if "id" in options else "1"


class Master:
    """The process that replaces the worker at a reload. An old worker has no clients, so it exits at once."""

    def __init__(self, pid: int, config: Path, listening: Container[int]) -> None:
        self._config, self._listening = config, listening
        self._pid, self._reloads, self._failed = pid, 0, 0
        self.worker = Worker(config.read_text(), listening)

    def execute(self, command: str) -> str:
        """Return the response to one command."""
        if command == "show proc":
            master = f"{self._pid} master {self._reloads} [failed: {self._failed}] 0d00h00m01s 2.6.12"
            return f"{master}\n# workers\n{self.worker.pid} worker {self._failed} 0d00h00m01s 2.6.12\n"
        if command == "@1 show env":
            return ""
        if command == "@1 show info":
            return self.worker.execute("show info")
        if command != "reload":
            raise NotImplementedError(command)
        self._reloads += 1
        if can_load(text := self._config.read_text()):
            self.worker, self._failed = Worker(text, self._listening), 0
        else:
            self._failed += 1
        return ""


@contextmanager
def _idle_process(directory: Path) -> Iterator[int]:
    """Run a process called haproxy, and yield its ID. Its start time shows which file HAProxy has read."""
    program = directory / "haproxy"
    program.unlink(missing_ok=True)
    program.symlink_to("/bin/sh")
    with subprocess.Popen(["sh", "-c", "read line"], executable=program, stdin=subprocess.PIPE) as process:
        time.sleep(START_TIME)
        yield process.pid


@asynccontextmanager
async def running_model(config: Path, master_socket: Path, admin_socket: Path, listening: Container[int]):
    """Serve both sockets for the file `config`, until the block ends."""
    for path in (master_socket, admin_socket):
        path.unlink(missing_ok=True)
    with _idle_process(config.parent) as pid:
        master = Master(pid, config, listening)
        async with (
            serving_unix(master_socket, partial(_respond, master.execute)),
            serving_unix(admin_socket, partial(_respond, lambda command: master.worker.execute(command))),
        ):
            yield


async def _respond(execute, stream: trio.SocketStream) -> None:
    with suppress(trio.BrokenResourceError):
        if line := (await stream.receive_some()).decode().strip():
            await stream.send_all("".join(f"{execute(command)}\n" for command in line.split(";")).encode())
