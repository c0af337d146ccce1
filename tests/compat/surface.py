"""Describes the public interfaces of both programs as plain values that can be compared.

`write_baseline.py` stores the documented ones at a release. `test_released.py` compares those with today's.
"""

import ast
import inspect
import json
import re
import signal
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from enum import EnumType
from functools import cache
from importlib import import_module
from io import StringIO
from pathlib import Path
from tempfile import TemporaryDirectory
from types import GenericAlias, ModuleType

import click
import msgspec
from msgspec import Struct

from tests.support.paths import ROOT

BASELINE = Path(__file__).parent / "baseline"

PUBLIC_NAMES = (
    "gossip.recording.replay.Replay",
    "gossip.serf.config.SerfConfig",
    "gossip.serf.effects",
    "gossip.serf.node.LocalMember",
    "gossip.serf.node.SerfNode",
    "gossip.swim.config.SwimConfig",
    "gossip.swim.effects",
    "gossip.wire.packet.seal",
    "gossip.wire.packet.unseal",
)
"""The names that the manual documents in addition to `gossip.__all__` and `lb.__all__`."""

VARIABLE = re.compile(r"(GOSSIP|SERF|LB|NOTIFY|NO)_[A-Z_]*")


# --- command lines --------------------------------------------------------------------------------------


def commands() -> dict[str, object]:
    """Return every command of both programs, with its arguments and all spellings of its flags."""
    from gossip.cli.commands import cli as agent_commands
    from lb.cli.program import cli as balancer_commands

    programs = (("gossip", agent_commands), ("gossip-lb", balancer_commands))
    return {path: _flags(found) for name, top in programs for path, found in every_command(name, top)}


def every_command(path: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    """Yield `command` and all of its subcommands, each with its full command path."""
    yield path, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None
            yield from every_command(f"{path} {name}", below)


def _flags(command: click.Command) -> dict[str, object]:
    spelled: dict[str, object] = {}
    for each in command.get_params(click.Context(command)):
        about = _parameter(each)
        if isinstance(each, click.Option):
            spelled |= dict.fromkeys(each.opts, about)
            spelled |= dict.fromkeys(each.secondary_opts, about | {"switches": "off"})
        else:
            spelled[str(each.name)] = about | {"required": each.required, "words": each.nargs}
    return spelled


def _parameter(each: click.Parameter) -> dict[str, object]:
    about: dict[str, object] = {"takes": each.type.name}
    if isinstance(each.type, click.Choice):
        about["choices"] = [str(choice) for choice in each.type.choices]
    if isinstance(each, click.Option):
        about["takes"] = "nothing" if each.is_flag else each.type.name
        about["repeatable"] = each.multiple
    default = each.default
    about["default"] = default if isinstance(default, str | int | float | bool) else None
    return about


# --- settings and environment ---------------------------------------------------------------------------


def settings() -> dict[str, object]:
    """Return the settings of the agent and of the balancer, and all other variables of the environment."""
    from gossip.agent.config.settings import AgentConfig
    from lb.settings.config import LbConfig

    return {
        "agent": _settings(AgentConfig, "GOSSIP_"),
        "balancer": _settings(LbConfig, "GOSSIP_LB_"),
        "variables": {text: {} for text in sorted(literals()) if VARIABLE.fullmatch(text)},
    }


def _settings(kind: type[Struct], prefix: str) -> dict[str, object]:
    from gossip.settings.setting import settings_of

    found: dict[str, object] = {}
    for name, item in settings_of(kind).items():
        setting = item.setting
        found[name] = {
            "default": _plain(item.default),
            "flag": setting.flag,
            "off": item.off_flag,
            "variable": "" if setting.is_table else prefix + name.upper(),
            "key in serf": item.serf_key,
            "adds": setting.adds,
            "live": setting.is_live,
            "choices": list(setting.choices) or None,
            "limits": f"{setting.at_least} {setting.above} {setting.at_most}",
        }
        if isinstance(item.default, Struct):
            found |= {f"{name}.{key}": about for key, about in _fields(type(item.default)).items()}
    return found


def _plain(value: object) -> object:
    """Return a default as a comparable value. Lists and tables become JSON text."""
    plain = msgspec.to_builtins(value, enc_hook=str)
    return json.dumps(plain) if isinstance(plain, dict | list | tuple) else plain


def _fields(kind: type[Struct]) -> dict[str, dict[str, object]]:
    return {
        each.encode_name: {
            "default": None if each.default is msgspec.NODEFAULT else _plain(each.default),
            "required": each.required,
        }
        for each in msgspec.structs.fields(kind)
    }


@cache
def literals() -> set[str]:
    """Return every string literal in the source of both programs."""
    trees = (ast.parse(file.read_text()) for top in ("gossip", "lb") for file in (ROOT / top).rglob("*.py"))
    constants = (each.value for tree in trees for each in ast.walk(tree) if isinstance(each, ast.Constant))
    return {value for value in constants if type(value) is str}


def keywords() -> set[str]:
    """Return the names of the keyword arguments in `gossip.run`, whose log takes its keys that way."""
    trees = (ast.parse(file.read_text()) for file in ROOT.glob("gossip/run/*.py"))
    return {node.arg for tree in trees for node in ast.walk(tree) if isinstance(node, ast.keyword)}


# --- log ------------------------------------------------------------------------------------------------


def logs() -> dict[str, object]:
    """Return each message with its levels and keys, as the reference lists them."""
    page = (ROOT / "docs/reference/log-messages.md").read_text()
    rows = re.findall(r"^\| `([^`]+)` \| ([a-z, ]+) \| ([^|]*) \|", page, re.MULTILINE)
    found: dict[str, object] = {}
    given: list[str] = []
    for message, levels, keys in rows:
        given = given if keys == "the same" else [key for key in keys.split(", ") if key]
        found[message] = {"levels": levels.split(", "), "keys": given}
    return found


# --- IPC and scenarios ----------------------------------------------------------------------------------


class RecordingBody(dict[str, object]):
    """An empty request body that records which keys are looked up."""

    def __init__(self) -> None:
        self.keys_asked: dict[str, object] = {}

    def get(self, key: str, default: object = None) -> object:  # type: ignore[override]
        """Record the key and return the default."""
        self.keys_asked[key] = {}
        return default


def ipc() -> dict[str, object]:
    """Return the commands of the IPC with the keys that an agent reads, and the errors that clients match."""
    from gossip.ipc import protocol

    asked = {}
    for command in protocol.Command:
        body = RecordingBody()
        if command in protocol.REQUEST_BODIES:
            protocol.REQUEST_BODIES[command].from_fields(body)
        asked[str(command)] = {
            "request": body.keys_asked,
            "has an answer": command in protocol.RESPONSE_BODIES,
        }
    errors = {text: {} for name, text in vars(protocol).items() if name.isupper() and isinstance(text, str)}
    return {"commands": asked, "errors": errors, "version": protocol.IPC_VERSION}


def scenarios() -> dict[str, object]:
    """Return the keys of a scenario file and of each action in it, and the protocol parameters."""
    from gossip.serf.config import SerfConfig
    from gossip.sim.scenario import Scenario
    from gossip.swim.config import SwimConfig

    schema = msgspec.json.schema(Scenario)
    kinds = {name: _keys(about) for name, about in schema["$defs"].items() if "do" not in about["properties"]}
    acts = {
        about["properties"]["do"]["enum"][0]: _keys(about)
        for about in schema["$defs"].values()
        if "do" in about["properties"]
    }
    return {"tables": kinds, "acts": acts, "swim": _fields(SwimConfig), "serf": _fields(SerfConfig)}


def _keys(about: Mapping[str, Mapping[str, Mapping[str, object]]]) -> dict[str, object]:
    kept = ("type", "enum", "minimum", "maximum")
    return {
        key: {word: rules[word] for word in kept if word in rules} | {"default": _plain(rules.get("default"))}
        for key, rules in about["properties"].items()
    }


# --- Python ---------------------------------------------------------------------------------------------


def names() -> dict[str, object]:
    """Return the public Python names, each with its signature."""
    found = {*PUBLIC_NAMES, *_package_exports()}
    return {name: describe(resolve(name)) for each in sorted(found) for name in _contents(each)}


def _package_exports() -> Iterator[str]:
    for package in ("gossip", "lb"):  # docs/reference/python.md explains each
        offers = getattr(import_module(package), "__all__", ())
        yield from (f"{package}.{name}" for name in offers if name != "__version__")


def _contents(name: str) -> Iterable[str]:
    """Return `name`; for a module, the public names of classes and functions that it defines."""
    found = resolve(name)
    if not isinstance(found, ModuleType):
        return (name,)
    return [
        f"{name}.{each}" for each, value in vars(found).items() if each[0] != "_" and _is_of(value, found)
    ]


def _is_of(value: object, module: ModuleType) -> bool:
    return callable(value) and getattr(value, "__module__", "") == module.__name__


def resolve(name: str) -> object:
    """Return the object with the dotted name `name`.

    Raises:
        ImportError, AttributeError: the object does not exist.
    """
    module, _, last = name.rpartition(".")
    try:
        return import_module(name)
    except ModuleNotFoundError:
        return getattr(resolve(module), last)


def describe(thing: object) -> dict[str, object]:
    """Return the signature of a function; for a class, also its public attributes and their signatures."""
    if not isinstance(thing, type):
        return {"call": calls(thing)}
    about: dict[str, object] = {"call": calls(thing)}
    inherited = {name for base in thing.__mro__ if base.__module__ == "builtins" for name in dir(base)}
    public = [name for name in dir(thing) if name[0] != "_" and name not in inherited]
    about |= {f".{name}": calls(inspect.getattr_static(thing, name)) for name in public}
    return about | {f".{name}": "" for name in _set_by_constructor(thing) if name not in public}


def _set_by_constructor(kind: type) -> Iterator[str]:
    if not inspect.isfunction(vars(kind).get("__init__")):
        return
    module = ast.parse(inspect.getsource(sys.modules[kind.__module__]))
    (body,) = (each for each in module.body if isinstance(each, ast.ClassDef) and each.name == kind.__name__)
    for each in ast.walk(body):
        match each:
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()) if name[0] != "_":
                yield name


ENUM_CALL = "(value, names=..., *, module=..., qualname=..., type=..., start=..., boundary=...)"
"""The signature of every enum in Python 3.11. Later versions report a different signature."""


def calls(thing: object) -> str:
    """Return the parameter list with each default shown as `...`, or "" if `thing` is not callable."""
    if isinstance(thing, staticmethod | classmethod):
        thing = thing.__func__
    if not callable(thing) or isinstance(thing, GenericAlias):
        return ""
    if isinstance(thing, EnumType):
        return ENUM_CALL
    if isinstance(thing, type) and issubclass(thing, Struct):
        return f"({', '.join(_parameters_of_struct(thing))})"
    try:
        signature = inspect.signature(thing)
    except ValueError:  # a type of the standard library
        return ""
    plain = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else ...)
        for each in signature.parameters.values()
    ]
    return str(inspect.Signature(plain)).replace("Ellipsis", "...")


def _parameters_of_struct(kind: type[Struct]) -> Iterator[str]:
    # The signature of a Struct evaluates annotations, some of which are imported for the type checker only.
    fields, defaults = kind.__struct_fields__, kind.__struct_defaults__
    padded = (*[msgspec.NODEFAULT] * (len(fields) - len(defaults)), *defaults)
    positional = kind.__match_args__
    for number, (name, default) in enumerate(zip(fields, padded, strict=True)):
        if number == len(positional):
            yield "*"
        yield name if default is msgspec.NODEFAULT else f"{name}=..."


# --- answers of running agents --------------------------------------------------------------------------

JSON_COMMANDS = {
    "members": (),
    "info": (),
    "explain": ("web-2",),
    "query": ("-timeout=500ms", "uptime"),
    "doctor": (),
}
"""Commands that print JSON about a cluster, with their arguments."""
FAILURES = (("explain", "nobody"), ("join", "127.0.0.1:1"), ("members", "-nonsense"))


def answers() -> dict[str, object]:
    """Return the keys and types in everything that commands print as JSON, and their exit codes."""
    from tests.support.agents import OURS, agents
    from tests.support.waiting import eventually

    flags = ("-profile=local", "-encrypt=AAECAwQFBgcICQoLDA0ODw==", "-tag=role=web")
    with TemporaryDirectory() as folder, agents(Path(folder)) as cluster:
        control, recording = f"-control={folder}/control", f"{folder}/x.recording"
        asked = cluster.start(
            OURS, "web-1", *flags, "-event-handler=query:uptime=echo 1d", "-record", control
        )
        # With a third agent, it would be random which agent suspects the member and which confirms.
        other = cluster.start(OURS, "web-2", *flags)
        rpc = f"-rpc-addr={asked.rpc}"
        joined, _ = run_here("join", rpc, other.host)
        other.signal(signal.SIGKILL)
        eventually(lambda: "failed" in run_here("members", rpc)[1], 20, "web-2 to fail")
        dumped, _ = run_here("record", "dump", control, recording)
        done = {name: run_here(name, rpc, "-format=json", *words) for name, words in JSON_COMMANDS.items()}
        done["sim replay-recording"] = run_here("sim", "replay-recording", "-format=json", recording)
        failed = {f"{name} {word}": run_here(name, rpc, word)[0] for name, word in FAILURES}
    # the doctor's exit code depends on this machine's latency
    codes = {name: code for name, (code, _) in done.items() if name != "doctor"}
    return {
        "json": {name: shape(json.loads(text)) for name, (_, text) in done.items()},
        "exit codes": {"join": joined, "record dump": dumped} | codes | failed,
    }


def run_here(*words: str) -> tuple[int, str]:
    """Run `gossip` in this process; return its exit code and output."""
    from gossip.cli.main import run

    return output_of(run, *words)


def balancer_here(*words: str) -> tuple[int, str]:
    """Run `gossip-lb` in this process; return its exit code and output."""
    from lb.cli import run

    return output_of(run, *words)


def output_of(program: Callable[[Sequence[str]], int], *words: str) -> tuple[int, str]:
    """Return the exit code and the output of `program`."""
    with redirect_stdout(StringIO()) as output, redirect_stderr(StringIO()):
        return program(words), output.getvalue()


TRANSIENT_LISTS = ("findings", "notes")
"""Keys of lists that are empty or not depending on timing. `shape` records such a list as empty."""


def shape(value: object) -> object:
    """Return the keys and types of a JSON value. For a list, merge the keys of all its elements."""
    if isinstance(value, dict):
        return {key: shape(each[:0] if key in TRANSIENT_LISTS else each) for key, each in value.items()}
    if not isinstance(value, list):
        return {} if value is None else type(value).__name__
    together: dict[str, object] = {}
    for each in map(shape, value):
        found = each if isinstance(each, dict) else {"each": each}
        together |= {key: about for key, about in found.items() if about or key not in together}
    return {"list of": together}


# --- answers of a running balancer ----------------------------------------------------------------------

BALANCER_COMMANDS = (
    "status",
    "plan",
    "history",
    "diff 1",
    "drain web-2",
    "undrain web-2",
    "freeze",
    "unfreeze",
    "rollback",
)
"""The `gossip-lb` commands that print JSON, in an order in which all of them succeed."""
BALANCER_ROUTES = ("/v1/lb", "/v1/members")


def balancer() -> dict[str, object]:
    """Return the keys and types in the JSON output and HTTP API of `gossip-lb`, and its metric names."""
    from tests.support.site import STATIC, TIMEOUT, Site
    from tests.support.waiting import eventually

    with TemporaryDirectory() as folder, Site(Path(folder)) as site:
        lb = site.add_balancer(flags={"profile": "local", "min-reload-interval": "0.5s"})
        file = f"--config-path={lb.config}"
        site.add_hosts(2, {"service": None, "tag": ["role=backend", "port=8000"]}, application=STATIC)
        site.wait_until_idle()
        eventually(lambda: balancer_here("status", file)[0] == 0, TIMEOUT, "the balancer at rest")
        eventually(
            lambda: any(member["round_trip"] for member in lb.get_json("/v1/members")["members"]),
            TIMEOUT,
            "a measured round trip",
        )
        pages = {path: shape(lb.get_json(path)) for path in BALANCER_ROUTES}
        done = {order: balancer_here(*order.split(), "--format=json", file) for order in BALANCER_COMMANDS}
        metrics = lb.get("/metrics")
    return {
        "json": {order: shape(json.loads(text)) for order, (_, text) in done.items()},
        "exit codes": {order: code for order, (code, _) in done.items()},
        "pages": pages,
        "metrics": {kind: {} for kind in re.findall(r"^# TYPE (\S+ \S+)$", metrics, re.MULTILINE)},
    }


PARTS = (commands, settings, logs, ipc, scenarios, names, answers, balancer)
