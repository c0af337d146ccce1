"""The paths of docs/design/architecture.md lead through functions that exist."""

import ast
import re

import pytest

from tests.support.paths import ROOT


def read_paths(text: str) -> dict[str, list[str]]:
    """Return the hops of each path in the section \"Paths through the code\", by its heading."""
    section = re.search(r"^## Paths through the code\n(.*?)(?=^## |\Z)", text, re.DOTALL | re.MULTILINE)
    assert section is not None
    found = re.findall(r"^### (.+?)\n.*?^```\n(.*?)^```", section[1], re.DOTALL | re.MULTILINE)
    return {title: hops.split() for title, hops in found}


PATHS = read_paths((ROOT / "docs/design/architecture.md").read_text(encoding="utf-8"))


def defines(source: str, qualified: str) -> bool:
    """Tell whether a module defines a function, or a method given as Class.method."""
    body: list[ast.stmt] = ast.parse(source).body
    *classes, name = qualified.split(".")
    for class_name in classes:
        body = [
            inner
            for node in body
            if isinstance(node, ast.ClassDef) and node.name == class_name
            for inner in node.body
        ]
    return any(
        isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name == name for node in body
    )


def test_the_paths_are_found():
    assert PATHS


@pytest.mark.parametrize("hop", sorted({hop for hops in PATHS.values() for hop in hops}))
def test_a_hop_exists(hop):
    file, name = hop.split(":")
    assert defines((ROOT / file).read_text(encoding="utf-8"), name)


def test_a_name_that_does_not_exist_is_noticed():
    source = "class A:\n    def f(self): ...\n\ndef g(): ...\n"
    assert defines(source, "A.f")
    assert defines(source, "g")
    for missing in ("f", "A", "A.g", "B.f"):
        assert not defines(source, missing)
