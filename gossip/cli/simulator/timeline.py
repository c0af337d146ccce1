"""Draws a run as a text timeline, with one row per node and one character per time slice."""

from collections.abc import Mapping

from msgspec import Struct

from gossip.cli.simulator.node_views import Accuracy, Belief, Beliefs, Changes


class Key(Struct, frozen=True):
    """A legend entry: the character, terminal colour, SVG colour and description of one value."""

    letter: str
    style: str
    colour: str
    meaning: str


ACCURACY_KEYS: Mapping[int, Key] = {
    Accuracy.DOWN: Key(" ", "bright_black", "#d8d8d8", "no agent"),
    Accuracy.RIGHT: Key("·", "green", "#4caf50", "view is correct"),
    Accuracy.BEHIND: Key("o", "blue", "#5b8def", "behind: has missed a change"),
    Accuracy.SUSPICIOUS: Key("?", "yellow", "#f0b400", "suspects a running agent"),
    Accuracy.WRONG: Key("X", "red", "#d93025", "lists a running agent as failed or left"),
}
BELIEF_KEYS: Mapping[int, Key] = {
    -1: Key(" ", "bright_black", "#d8d8d8", "no agent"),
    Belief.UNKNOWN: Key("-", "white", "#f4f4f4", "unknown"),
    Belief.ALIVE: Key("·", "green", "#4caf50", "alive"),
    Belief.SUSPECT: Key("?", "yellow", "#f0b400", "suspect"),
    Belief.LEAVING: Key("l", "cyan", "#8fc9d9", "leaving"),
    Belief.LEFT: Key("L", "blue", "#5b8def", "left"),
    Belief.FAILED: Key("X", "red", "#d93025", "failed"),
}


def rows_of(beliefs: Beliefs, about: str) -> tuple[Mapping[str, Changes], Mapping[int, Key]]:
    """Return the time series to show for each node, sorted by node name, and their legend."""
    changes, keys = (beliefs.about, BELIEF_KEYS) if about else (beliefs.accuracy, ACCURACY_KEYS)
    names = sorted(changes, key=lambda name: (len(name), name))
    return {name: changes[name] for name in names}, keys


def timeline(
    changes: Mapping[str, Changes], keys: Mapping[int, Key], ended: float, width: int
) -> dict[str, list[Key]]:
    """Return `width` cells for each node. A cell shows the most serious value in its time slice."""
    slices = {name: _slices(each, ended, width) for name, each in changes.items()}
    return {name: [keys[value] for value in values] for name, values in slices.items()}


def _slices(changes: Changes, ended: float, width: int) -> list[int]:
    values: list[int] = []
    current = min(changes[0][1], 0) if changes else 0
    position = 0
    for column in range(width):
        end = ended * (column + 1) / width
        worst: int | None = None
        while position < len(changes) and changes[position][0] < end:
            current = changes[position][1]
            worst = current if worst is None else max(worst, current)
            position += 1
        values.append(current if worst is None else worst)
    return values
