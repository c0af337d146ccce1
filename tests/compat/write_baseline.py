"""Writes `baseline/*.json`: the interfaces of this checkout that its manual documents.

Run it at the commit of a release:

    .venv/bin/python -m tests.compat.write_baseline

A name counts as documented if the manual shows it as code. Any other name is free to change.
"""

import inspect
import json
import re
from collections.abc import Collection, Iterable
from enum import EnumType
from pathlib import Path
from typing import Any

from tests.compat import surface
from tests.compat.comparison import parse_signature
from tests.support.paths import ROOT

MANUAL = ("README.md", "docs/*.md", "docs/howto/*.md", "docs/reference/*.md", "docs/protocol/6-ipc.md")
PYTHON_MANUAL = ("docs/reference/python.md", "docs/design/sansio.md", "examples/*.py")
OPENAPI = "gossip/agent/http/openapi.json"
OWN_KEYS = ("list of", "each")
"""The keys that `surface.shape` adds."""
EFFECT_MODULES = ("gossip.serf.effects.", "gossip.swim.effects.")
"""The manual refers to these modules' own docstrings, so all of their classes and fields are documented."""
CONSTRUCTED = re.compile(r".*(Client|Config|SerfNode|LocalMember|Plan)")
"""The classes that the manual tells programs to construct."""
MAX_LINE_LENGTH = 300

Table = dict[str, Any]


def words_in(patterns: Iterable[str]) -> set[str]:
    """Return the names in the code of these pages, or in the whole text of files that are not pages."""
    words = set()
    for file in (file for pattern in patterns for file in ROOT.glob(pattern)):
        text = file.read_text()
        if file.suffix == ".md":
            text = " ".join(re.findall(r"```.*?```|`[^`]+`", text, re.DOTALL))
        words |= {*re.findall(r"\w+", text), *re.findall(r"[\w-]+", text)}
    return words


def only(table: Table, words: Collection[str]) -> Table:
    """Return the entries whose key ends with one of `words`, such as `haproxy.maxconn`."""
    return {key: value for key, value in table.items() if key.rpartition(".")[2] in words}


def documented_keys(shape: object, words: Collection[str]) -> object:
    if not isinstance(shape, dict):
        return shape
    kept = (key for key in shape if key in words or key in OWN_KEYS)
    return {key: documented_keys(shape[key], words) for key in kept}


def documented_call(signature: str, words: Collection[str]) -> str:
    """Return `signature` without the optional parameters that the manual does not name."""
    if not signature:
        return ""
    kept, has_gap = [], False
    for each in parse_signature(signature).parameters.values():
        if each.default is not each.empty and each.name not in words:
            has_gap = True
        elif has_gap and each.kind is each.POSITIONAL_OR_KEYWORD:
            kept.append(each.replace(kind=each.KEYWORD_ONLY))
        else:
            kept.append(each)
    return str(inspect.Signature(kept)).replace("Ellipsis", "...")


def documented_name(name: str, about: Table, words: Collection[str]) -> Table:
    """Return the documented attributes and parameters of a class or function."""
    attributes = {key: value for key, value in about.items() if key != "call"}
    thing = surface.resolve(name)
    is_documented_whole = name.startswith(EFFECT_MODULES) or isinstance(thing, EnumType)
    kept = attributes if is_documented_whole else only(attributes, words)
    if CONSTRUCTED.fullmatch(name) or not isinstance(thing, type):
        kept = {"call": about["call"], **kept}
    return {key: documented_call(signature, words) for key, signature in kept.items()}


def documented_interfaces() -> dict[str, Table]:
    """Return each part of `surface`, without the names that the manual does not document."""
    parts: dict[str, Table] = {part.__name__: part() for part in surface.PARTS}
    words, python_words = words_in(MANUAL), words_in(PYTHON_MANUAL)
    json_words = words | words_in([OPENAPI])

    reference = (ROOT / "docs/reference/commands.md").read_text()
    parts["commands"] = {
        command: {name: about for name, about in flags.items() if name in words or not name.startswith("-")}
        for command, flags in parts["commands"].items()
        if command in reference
    }
    parts["settings"] = {group: only(table, words) for group, table in parts["settings"].items()}
    for name, about in parts["names"].items():
        is_config = name == "gossip.AgentConfig"  # the manual refers to the list of settings
        parts["names"][name] = documented_name(name, about, words if is_config else python_words)
    # The manual gives both kinds of embedded agent the same methods. `Agent` has more, for our own use.
    parts["names"]["gossip.Agent"] = parts["names"]["gossip.AsyncioAgent"]
    for outputs in (parts["answers"]["json"], parts["balancer"]["json"], parts["balancer"]["pages"]):
        outputs.update({name: documented_keys(shape, json_words) for name, shape in outputs.items()})
    return parts


def readable(data: object, pad: str = "") -> str:
    """Return `data` as JSON, with one line for each entry that fits."""
    line = json.dumps(data, ensure_ascii=False)
    if (len(line) <= MAX_LINE_LENGTH and pad) or not isinstance(data, dict):
        return line
    inner = f"{pad}  "
    lines = (f"{inner}{json.dumps(key)}: {readable(value, inner)}" for key, value in data.items())
    return "{\n" + ",\n".join(lines) + f"\n{pad}}}"


def main(folder: Path) -> None:
    for name, part in documented_interfaces().items():
        (folder / f"{name}.json").write_text(readable(part) + "\n")


if __name__ == "__main__":
    main(surface.BASELINE)
