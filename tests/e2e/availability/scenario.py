"""Scenarios: sequences of operations on a site, either generated from a seed or written out.

Each line is one step. It gives the seconds since the start, the action, the server and the new value.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from random import Random

from tests.e2e.availability.operations import PORTS, Operations

POOLS = {
    "web-1": "web",
    "web-2": "web",
    "web-3": "web",
    "rpc-1": "rpc",
    "rpc-2": "rpc",
    "db-1": "db",
    "db-2": "db",
}
"""The initial servers."""
NEWCOMERS = {"web-4": "web", "rpc-3": "rpc", "db-3": "db"}
COMMENT, SLOW, QUICK = "\nbackend web\n", "timeout connect 5s\n", "timeout connect 6s\n"
BROKEN = "    balance in-any-way-you-like\n"

Verb = Callable[..., None]


def edit(site: Operations, old: str, new: str, *, reloads: bool = False) -> None:
    site.edit(old, new)
    if reloads:
        site.reload_haproxy()


def one_by_one(site: Operations, verb: Verb, pool: str) -> None:
    """Run a rolling deploy that continues with the next server as soon as the previous command exits."""
    for name in [name for name, tags in dict(site.tags).items() if tags["pool"] == pool]:
        verb(site, name)


VERBS: dict[str, Verb] = {
    "deploy": lambda site, pool: one_by_one(site, Operations.restart, pool),
    "upgrade-agents": lambda site, pool: one_by_one(site, Operations.restart_agent, pool),
    "restart": Operations.restart,
    "replace": Operations.replace,
    "roll": lambda site, pool: one_by_one(site, Operations.replace, pool),
    "restart-agent": Operations.restart_agent,
    "stop-agent": Operations.stop_agent,
    "start-agent": Operations.start_agent,
    "kill": Operations.kill,
    "kill-agent": lambda site, name: site.restart_agent(name, signal.SIGKILL),
    "add": lambda site, name: site.add(name, NEWCOMERS[name]),
    "remove": Operations.remove,
    "weight": lambda site, name, value: site.tag(name, "weight", value),
    "port": lambda site, name, value: site.tag(name, "port", value),
    "pool": lambda site, name, value: site.tag(name, "pool", value),
    "drain": Operations.drain,
    "undrain": Operations.undrain,
    "freeze": Operations.freeze,
    "release": Operations.unfreeze,
    "restart-lb": lambda site: site.restart_balancer(),
    "kill-lb": lambda site: site.restart_balancer(signal.SIGKILL),
    "restart-haproxy": lambda site: site.restart_haproxy(),
    "reload-haproxy": lambda site: site.reload_haproxy(),
    "edit": lambda site: edit(site, SLOW, QUICK),
    "edit-back": lambda site: edit(site, QUICK, SLOW),
    "edit-and-reload": lambda site: edit(site, COMMENT, f"\n# {time.monotonic()}{COMMENT}", reloads=True),
    "break-file": lambda site: edit(site, COMMENT, COMMENT + BROKEN),
    "mend-file": lambda site: edit(site, BROKEN, ""),
}
ENDED_BY = {
    "stop-agent": "start-agent",
    "add": "remove",
    "drain": "undrain",
    "freeze": "release",
    "edit": "edit-back",
    "break-file": "mend-file",
    "pool": "pool",
}
"""Actions that need a follow-up action. The follow-up is never chosen at random on its own."""
OFTEN = {
    "deploy": 3,
    "roll": 2,
    "replace": 3,
    "upgrade-agents": 3,
    "restart": 6,
    "restart-agent": 6,
    "kill": 2,
}


class Step:
    """One step of a scenario."""

    def __init__(self, at: float, *words: str) -> None:
        self.at = at
        self.words = words

    def __str__(self) -> str:
        return f"{self.at:.2f} {' '.join(self.words)}"


def read(text: str) -> list[Step]:
    """Parse a scenario. Steps are separated by newlines or by `;`."""
    lines = [line.split() for line in text.replace(";", "\n").splitlines() if line.strip()]
    return [Step(float(at), *words) for at, *words in lines]


def generate(seed: int, seconds: float) -> list[Step]:
    """Generate a random scenario with simultaneous, back-to-back and widely spaced steps."""
    rng = Random(seed)
    choices = [verb for verb in VERBS if verb not in ENDED_BY.values() or verb == "pool"]
    steps: list[Step] = []
    busy: dict[str, float] = {}  # the time until which no other step may start on it
    at = 0.0
    while (at := at + rng.choice((0.0, rng.uniform(0, 1), rng.uniform(1, 5)))) < seconds:
        verb = rng.choices(choices, [OFTEN.get(each, 1) for each in choices])[0]
        words = _fill(verb, rng)
        what = words[1] if len(words) > 1 else verb
        if busy.get(what, 0.0) > at:
            continue
        busy[what] = end = at + rng.uniform(1, 10)
        steps.append(Step(at, *words))
        if verb in ENDED_BY:
            steps.append(Step(end, ENDED_BY[verb], *words[1:2], *(["web"] if verb == "pool" else [])))
    return sorted(steps, key=lambda step: step.at)


def _fill(verb: str, rng: Random) -> tuple[str, ...]:
    """Return an action, with a server and a value if the action takes them."""
    if verb == "add":
        return verb, rng.choice(list(NEWCOMERS))
    if verb in ("deploy", "roll", "upgrade-agents"):
        return verb, rng.choice(("web", "rpc", "db"))
    if verb == "pool":
        return verb, "web-3", rng.choice(("rpc", "db"))
    values = {"weight": ("50", "100", "200"), "port": PORTS}
    if verb in ("restart", "replace", "restart-agent", "stop-agent", "kill", "kill-agent", "drain", *values):
        return verb, rng.choice(list(POOLS)), *([rng.choice(values[verb])] if verb in values else [])
    return (verb,)


def play(site: Operations, steps: list[Step]) -> None:
    """Start each step at its scheduled time, even if earlier steps are still running."""
    begin, started = time.monotonic(), []
    with ThreadPoolExecutor(max_workers=len(steps)) as threads:
        for step in steps:
            time.sleep(max(0.0, begin + step.at - time.monotonic()))
            started.append(threads.submit(_do, site, step))
    for step in started:
        step.result()


def _do(site: Operations, step: Step) -> None:
    verb, *values = step.words
    site.note(f"{step}")
    VERBS[verb](site, *values)
    site.note(f"  done: {step}")
