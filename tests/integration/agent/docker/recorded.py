"""Inspections and events that were recorded from Docker 20.10 (API 1.41)."""

from pathlib import Path

import msgspec

from gossip.agent.docker.models import Details, Event

HERE = Path(__file__).parent
CONTAINERS = msgspec.json.decode((HERE / "containers.json").read_bytes(), type=dict[str, msgspec.Raw])
EVENTS = msgspec.json.Decoder(Event).decode_lines((HERE / "events.ndjson").read_bytes())


def details(name, changes=None, **labels):
    """Return a recorded container with other ``gossip.*`` labels; `changes` has keys like "State.Paused"."""
    plain = msgspec.json.decode(CONTAINERS[name])
    plain["Config"]["Labels"] |= {f"gossip.{key}": text for key, text in labels.items()}
    for path, value in (changes or {}).items():
        section, _, key = path.rpartition(".")
        (plain[section] if section else plain)[key] = value
    return msgspec.convert(plain, Details)


def events(name, *actions):
    """Return the recorded events of a container; only those with one of `actions`, if any are given."""
    found = [event for event in EVENTS if event.attribute("name") == name]
    return [event for event in found if event.action in actions or not actions]
