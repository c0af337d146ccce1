"""A model of Docker, Compose and the agents, as far as deploy/compose/update can see them.

The programs ``docker``, ``docker-compose``, ``date`` and ``sleep`` are one small client, which sends its
arguments to the test's process. Time is virtual. tests/e2e/containers has the tests with the real programs.
"""

import itertools
import json
import os
import re
import shlex
import signal
import socket
import subprocess
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryFile
from zlib import crc32

from gossip.drain.name_suffixes import NEW_SUFFIXES, UNCHECKED_SUFFIX
from tests.support.paths import ROOT

UPDATE = ROOT / "deploy/compose/update"
LABEL = "com.docker.compose"
CLIENT = r"""#!/bin/bash
exec 3<>"/dev/tcp/127.0.0.1/$FAKE_PORT"
printf '%s\0' "$COMPOSE_PROJECT_NAME" "$COMPOSE_FILE" "$COMPOSE_ENV_FILES" "${0##*/}" "$@" >&3
echo >&3
read -r -N 65536 script <&3
eval "$script"
"""
DEFAULT_FILES = ("compose.yaml", "docker-compose.yml", "compose.override.yaml", "docker-compose.override.yml")
TAGS = {"name": "other", "note": 'a "containers": {"name": "b"} \\'}
"""Tags that look like other parts of ``gossip info``."""
SLOW_SECONDS = 40
SLOW_SCRIPT = "for _ in {{1..1000}}; do (($(date +%s) < {end})) || break; /bin/sleep 0.05; done; {script}"
"""Waits for the virtual time `end`, which only the `sleep` of another process brings closer."""


class CommandError(Exception):
    def __init__(self, message: str, code: int = 1) -> None:
        super().__init__(message)
        self.code = code


@dataclass(frozen=True)
class Release:
    image: str
    has_agent: bool = True
    check_code: int = 0
    failing_flag: str = ""  # with this flag, its check fails
    crashes: bool = False
    health: Callable[[float], str] = lambda _: "none"  # by the seconds since the start
    health_test: str = "true"
    health_code: int = 1  # in Docker's log of the health check
    health_output: str = ""
    image_name: str = "shop-web"


@dataclass
class Container:
    id: str
    name: str
    release: Release
    labels: dict[str, str]
    settings: str = ""
    status: str = "created"
    started_at: float = -1000
    dns_name: str = ""
    is_drained: bool = False

    @property
    def endpoint(self) -> str:
        return f"web={self.name.partition('.')[0]}:80"


@dataclass
class FakeDocker:
    """A daemon with the service `web`. A Compose file or environment file has lines of its settings."""

    directory: Path
    release: Release = field(default_factory=lambda: Release("old"))
    pushed: Release | None = None  # what the registry has under the image's name
    has_changed_network: bool = False
    has_labels: bool = False
    json_indent: int | None = 2
    is_swarm: bool = False
    has_plugin: bool = True
    kill_after: str = ""  # an entry of `events`
    kill_signal: int = signal.SIGKILL
    slow_event: str = ""  # its command returns only after `SLOW_SECONDS`
    now: float = 0
    containers: list[Container] = field(default_factory=list)
    events: list[str] = field(default_factory=list)  # such as "stop shop-web-1"
    checks: list[str] = field(default_factory=list)  # the command lines that judged a container
    images: dict[str, Release] = field(default_factory=dict)  # by ID, and by name if no build has taken it

    def __post_init__(self) -> None:
        self._numbers = itertools.count(1)
        self._agent = Container(
            "a" * 12, "agent", Release("agent"), _labels("shop", "agent"), status="running"
        )
        self._programs = self.directory.parent / "bin"
        self._programs.mkdir()
        for name in ("docker", "docker-compose", "date", "sleep"):
            (self._programs / name).write_text(CLIENT)
            (self._programs / name).chmod(0o755)
        self.directory.mkdir()
        self.write("compose.yaml", "restart: always")

    def write(self, name: str, *lines: str) -> None:
        (self.directory / name).parent.mkdir(exist_ok=True)
        (self.directory / name).write_text("".join(f"    {line}\n" for line in lines))

    def up(self, *states: str, project: str = "", files: str = "", env_files: str = "") -> None:
        """Create one container in each of `states`, and then build a new release."""
        self._compose(project, files, env_files, "up", "-d", f"web={len(states)}", "web")
        for container, state in zip(self.containers, states, strict=True):
            container.status, container.started_at = state, -1000
        self.images[self.release.image] = self.release
        self.release = Release("new")
        self.events.clear()

    def update(self, flags: str = "", variables: str = "") -> tuple[int, str]:
        return self.sh(f"{variables} exec {shlex.quote(str(UPDATE))} web {flags}")

    def sh(self, command: str, output: int | None = None) -> tuple[int, str]:
        """Run a command, and return its exit code and its output."""
        with socket.create_server(("127.0.0.1", 0)) as listener, TemporaryFile("w+") as log:
            listener.settimeout(0.02)
            env = {
                "PATH": f"{self._programs}:{os.defpath}",
                "FAKE_PORT": str(listener.getsockname()[1]),
                "TMPDIR": str(self._programs),
                "PWD": str(self.directory),
            }
            process = subprocess.Popen(
                ["sh", "-c", command],
                stdin=subprocess.DEVNULL,
                cwd=self.directory,
                env=env,
                stderr=output or log,
                process_group=0,
            )
            try:
                while process.poll() is None:
                    with suppress(TimeoutError, ConnectionError), listener.accept()[0] as client:
                        self._respond(client, process)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
            log.seek(0)
            return process.returncode, log.read()

    def _respond(self, client: socket.socket, process: subprocess.Popen[bytes]) -> None:
        with client.makefile() as stream:
            request = stream.readline()
        try:
            text = self._run(*request.split("\0")[:-1]) if request else ""
            script = f"printf '%s\\n' {shlex.quote(text)}" if text else ""
        except CommandError as error:
            script = f"echo {shlex.quote(str(error))} >&2; exit {error.code}"
        if self.slow_event in self.events:
            self.slow_event = ""
            script = SLOW_SCRIPT.format(end=int(self.now) + SLOW_SECONDS, script=script)
        if self.kill_after in self.events:
            self.kill_after = ""
            process.send_signal(self.kill_signal)
        client.sendall(script.encode())

    def _run(self, project: str, files: str, env_files: str, *command: str) -> str:
        match command:
            case ["date", "+%s"]:
                return str(int(self.now))
            case ["sleep", seconds]:
                self.now += 20 * float(seconds)  # so that a wait takes few rounds
                return ""
            case ["docker", "compose", *_] if not self.has_plugin:
                raise CommandError("unknown command")
            case ["docker", "compose", *arguments]:
                return self._compose(project, files, env_files, *arguments)
            case ["docker-compose", "version", "--short"]:
                return "1.29.2"
            case ["docker-compose", *arguments] if "--pull" in arguments:
                raise CommandError("unknown flag --pull")
            case ["docker-compose", *arguments]:
                return self._compose(project, files, "", *arguments)
        return self._docker(*command[1:])

    def _docker(self, *arguments: str) -> str:
        match arguments:
            case ["info", *_]:
                return "active" if self.is_swarm else "inactive"
            case ["ps", *flags]:
                everything = [*reversed(self.containers), self._agent]
                return "\n".join(each.id for each in everything if self._is_listed(each, flags))
            case ["inspect", "-f", template, *ids]:
                return "\n".join(_render(template, self._find(each)) for each in ids)
            case ["image", "inspect", *_, image]:
                return self._find_image(image).image
            case ["tag", image, self.release.image_name]:
                self.release = self._find_image(image)
                return ""
            case ["exec", identity, *command]:
                return self._execute(self._find(identity), *command)
            case ["logs", *_]:
                self.events.append("logs")
                return "the application's log"
        self._change(arguments[0], self._find(arguments[1]), *arguments[2:])
        return ""

    def _find(self, identity: str) -> Container:
        for container in (*self.containers, self._agent):
            if container.id == identity:
                return container
        raise CommandError(f"no such container: {identity}")

    def _find_image(self, image: str) -> Release:
        if image not in self.images:
            raise CommandError(f"no such image: {image}")
        return self.images[image]

    def _change(self, verb: str, container: Container, name: str = "") -> None:
        match verb:
            case "start":
                container.status = "restarting" if container.release.crashes else "running"
                container.started_at, container.dns_name = self.now, container.name
                container.is_drained = self.would_start_drained(container)
            case "stop":
                container.status = "exited"
            case "rm" if container.status in ("exited", "created"):
                self.containers.remove(container)
            case "rename" if container.status != "restarting" and name != container.name:
                container.name = name
                if not self.is_swarm:
                    container.dns_name = name
            case _:
                raise CommandError(f"cannot {verb} {container.name}, which is {container.status}")
        self.events.append(f"{verb} {container.name}")

    def would_start_drained(self, container: Container) -> bool:
        if self.has_labels:
            return container.name.endswith(NEW_SUFFIXES)
        return container.dns_name.endswith(UNCHECKED_SUFFIX)

    def _is_listed(self, container: Container, flags: list[str]) -> bool:
        filters = [flag.split("=", 1) for flag in flags if "=" in flag]
        health = container.release.health(self.now - container.started_at)
        facts = {"id": container.id, "name": container.name, "status": container.status, "health": health}
        for kind, fact in facts.items():
            patterns = [value if kind == "name" else f"^{value}" for key, value in filters if key == kind]
            if not re.search("|".join(patterns), fact):
                return False
        if "-a" not in flags and container.status in ("exited", "created"):
            return False
        labels = set(map("=".join, container.labels.items()))
        return all(value in labels for key, value in filters if key == "label")

    def _compose(self, project: str, files: str, env_files: str, *arguments: str) -> str:
        if arguments[0] == "--env-file":
            return self._compose(project, files, *arguments[1:])
        defaults = [name for name in DEFAULT_FILES if (self.directory / name).exists()]
        paths = [self.directory / name for name in (files.split(":") if files else defaults)]
        env_paths = [self.directory / name for name in env_files.split(",") if name]
        settings = "".join(path.read_text() for path in paths + env_paths)
        project = project or "shop"
        if arguments == ("config", "web") and not self.has_plugin:
            return ""
        if arguments == ("config",) and "profiles:" in settings:
            return "services: {}"
        if arguments[0] == "config":
            return f"services:\n  db:\n    container_name: db\n  web:\n{settings}"
        if arguments[:3] == ("--progress", "json", "--dry-run"):
            status = "Stopping" if self.has_changed_network else "Running"
            return json.dumps({"id": "Container shop-web-1", "status": status})
        if arguments[0] == "ps":
            return self._docker(
                "ps", *arguments, f"label={LABEL}.project={project}", f"label={LABEL}.service=web"
            )
        if arguments[0] == "up":
            if self.pushed and "pull_policy: always" in settings and "never" not in arguments:
                self.release = self.pushed
            labels = _labels(project, "web") | {
                f"{LABEL}.project.working_dir": str(paths[0].parent),
                f"{LABEL}.project.config_files": ",".join(map(str, paths)),
                f"{LABEL}.project.environment_file": ",".join(map(str, env_paths)),
                f"{LABEL}.config-hash": str(crc32(settings.encode())),
                "gossip.service": "web" if self.has_labels else "",
            }
            self._scale(int(arguments[-2].removeprefix("web=")), labels, settings, starts="-d" in arguments)
        return ""

    def _scale(self, count: int, labels: dict[str, str], settings: str, *, starts: bool) -> None:
        assert count >= len(self.containers), "Compose would remove a container of its own choice"
        if any(each.status == "paused" for each in self.containers):
            raise CommandError("cannot start a paused container")
        for number in itertools.islice(self._numbers, count - len(self.containers)):
            self.containers.append(
                Container(f"{number:012x}", f"shop-web-{number}", self.release, labels, settings)
            )
            self.events.append(f"create shop-web-{number}")
        for container in self.containers:
            if starts and container.status in ("created", "exited"):
                self._change("start", container)
                if "post_start" in settings:
                    self.events.append(f"hook {container.name}")

    def _execute(self, container: Container, _program: str, verb: str, *flags: str) -> str:
        if container.status != "running":
            raise CommandError("not running")
        if not container.release.has_agent:
            raise CommandError("no such file", 127)
        if (verb, *flags) == ("info", "--format", "json"):
            info = {"agent": {"name": container.name.partition(".")[0]}, "tags": TAGS}
            if container is self._agent:
                info["containers"] = {
                    each.id: each.endpoint for each in self.containers if each.status == "running"
                }
            return json.dumps(info, indent=self.json_indent)
        self._act(container, verb, flags)
        return ""

    def _act(self, container: Container, verb: str, flags: tuple[str, ...]) -> None:
        if container is self._agent:
            (container,) = (each for each in self.containers if f"--service={each.endpoint}" in flags)
        self.events.append(f"{verb} {container.name}")
        if verb == "admit":
            self.checks.append(" ".join([verb, *flags]))
        code = container.release.check_code or int(container.release.failing_flag in flags)
        if code and verb in ("admit", "ready"):
            raise CommandError("not ready", code)
        if verb != "ready":
            container.is_drained = verb == "drain"


def _labels(project: str, service: str) -> dict[str, str]:
    return {f"{LABEL}.project": project, f"{LABEL}.service": service, f"{LABEL}.oneoff": "False"}


def _render(template: str, container: Container) -> str:
    """Fill in a template of ``docker inspect``. The container has neither ports nor volumes."""
    crashes = int(container.status == "restarting")
    health = {"ExitCode": container.release.health_code, "Output": container.release.health_output}
    values = {
        ".Name": f"/{container.name}",
        ".Image": container.release.image,
        ".Config.Image": container.release.image_name,
        ".State.Status": container.status,
        ".State.ExitCode": 3 * crashes,
        ".RestartCount": crashes,
        "json .State.Health": json.dumps({"Log": [health]}, separators=(",", ":")),
        "json .Config.Healthcheck": f'{{"Test":["{container.release.health_test}"],"Interval":5000000000}}',
    }
    template = re.sub(r"\{\{(range|if) .*\{\{end}}", "", template)
    template = re.sub(
        r'\{\{index .Config.Labels "(.*?)"}}', lambda key: container.labels.get(key[1], ""), template
    )
    return re.sub(r"\{\{(.*?)}}", lambda key: str(values[key[1]]), template)
