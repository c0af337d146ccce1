"""Follows the load balancer's JSON log and records the events that the scenario waits for."""

import json
import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import trio
from msgspec import Struct

from lb.demo.timeline import Timeline

MAX_LINE_BYTES = 65536
_SERVER_DOWN = re.compile(r" : Server web/(\S+) is DOWN")
_GOSSIP = re.compile(r"member (joined|failed|left|leaving|suspected|updated)")
_MEMBER_EVENTS = {
    "joined": "joined the cluster",
    "suspected": "does not respond to probes",
    "failed": "is declared failed",
    "leaving": "is leaving the cluster",
    "left": "left the cluster",
}
"""The text for each membership event that the timeline shows."""


class ConfigUpdate(Struct, frozen=True):
    """An update of haproxy.cfg that HAProxy has applied. `at` is in seconds since the demo started."""

    at: float
    added: int
    removed: int


class LogReader:
    """The cluster's state according to the log. Times are in seconds since the demo started."""

    def __init__(self, timeline: Timeline) -> None:
        self.updates: list[ConfigUpdate] = []
        self.config_errors: list[str] = []
        self.status: dict[str, str] = {}  # membership status by member name
        self.down_at: dict[str, float] = {}
        self.failed_at: dict[str, float] = {}
        self.drained_at: dict[str, float] = {}
        self.server_count = 0  # number of servers in the configuration that HAProxy has applied
        self.is_running = False
        self.has_ended = False
        self.last_output = ""
        self._out_of_rotation: set[str] = set()  # servers that are drained or known to be DOWN
        self._timeline = timeline

    async def watch(self, stream: trio.abc.ReceiveStream, copy_to: Path) -> None:
        """Process the log until the stream ends, and write a copy to `copy_to`."""
        pending = b""
        with copy_to.open("wb") as copy:
            async for chunk in stream:
                copy.write(chunk)
                copy.flush()
                *lines, pending = (pending + chunk).split(b"\n")
                pending = pending[-MAX_LINE_BYTES:]
                for line in lines:
                    self.read(line)
        self.has_ended = True

    def read(self, line: bytes) -> None:
        """Process one log line. A line that is not a JSON object is kept in `last_output`."""
        try:
            record = json.loads(line)
        except ValueError:
            record = None
        if not isinstance(record, dict):
            self.last_output = line.decode("utf-8", "replace").strip() or self.last_output
            return
        message, logger = str(record.get("msg", "")), record.get("logger")
        if logger == "haproxy":
            self._read_haproxy(message)
        elif logger == "gossip.agent":
            self._read_gossip(message, record)
        elif "event" in record:
            self._read_event(message, record)

    def _read_haproxy(self, message: str) -> None:
        """Show that a server in rotation has failed, and hide HAProxy's other state changes.

        HAProxy also logs UP and DOWN when gossip-lb adds or drains a server. These lines are not failures.
        """
        if found := _SERVER_DOWN.search(message):
            name = found[1]
            self.down_at[name] = self._timeline.now
            if "changed from CLI" not in message and name not in self._out_of_rotation:
                self._out_of_rotation.add(name)
                self._timeline.record("haproxy", f"{name} is DOWN, so requests go to the other servers")

    def _read_gossip(self, message: str, record: Mapping[str, object]) -> None:
        if message == "agent running":
            self.is_running = True
        elif found := _GOSSIP.fullmatch(message):
            name, what = str(record.get("member")), found[1]
            if what != "suspected":
                self.status[name] = "alive" if what in ("joined", "updated") else what
            if what == "failed":
                self.failed_at[name] = self._timeline.now
            if name != "lb" and what in _MEMBER_EVENTS:
                self._timeline.record("gossip", f"{name} {_MEMBER_EVENTS[what]}")

    def _read_event(self, message: str, record: Mapping[str, object]) -> None:
        show = partial(self._timeline.record, "lb")
        match record["event"]:
            case "lb.swap":
                update = ConfigUpdate(self._timeline.now, _count(record, "added"), _count(record, "removed"))
                self.updates.append(update)
                self.server_count += update.added - update.removed
                if update.added or update.removed:
                    show(f"haproxy.cfg updated: {_describe(update)}")
            case "lb.server":
                name, state = str(record.get("server")).removeprefix("web/"), record.get("state")
                if state == "drain":
                    self.drained_at[name] = self._timeline.now
                if state != "ready" and name not in self._out_of_rotation:
                    self._out_of_rotation.add(name)
                    show(f"{name} gets no new requests")
                elif state == "ready" and name in self._out_of_rotation:
                    self._out_of_rotation.remove(name)
                    show(f"{name} is enabled again")
            case "lb.refused" | "lb.rollback" | "lb.alarm":
                self.config_errors.append(str(record.get("reason", message)))
                show(f"{message}: {record.get('reason', '')}")


def _describe(update: ConfigUpdate) -> str:
    changes = (("added", update.added), ("removed", update.removed))
    return ", ".join(f"{verb} {count} server{'s' if count > 1 else ''}" for verb, count in changes if count)


def _count(record: Mapping[str, object], key: str) -> int:
    value = record.get(key)
    return value if isinstance(value, int) else 0
