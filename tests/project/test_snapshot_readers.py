"""The status and the queries use the policy's snapshot.

import-linter checks their imports, but it ignores imports for annotations and cannot see attributes.
"""

import ast
from pathlib import Path

import pytest

LB = Path(__file__).resolve().parents[2] / "lb"
FORBIDDEN_NAMES = {"Reconciler", "holds_in", "hold_rows", "releases_in", "read_registrations"}


@pytest.mark.parametrize("package", ["status", "queries"])
def test_readers_neither_use_the_reconciler_nor_parse_tags(package):
    found, paths = [], sorted((LB / package).glob("*.py"))
    assert paths
    for path in paths:
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.alias) and node.name in FORBIDDEN_NAMES:
                found.append((path.name, node.name))
            # `HoldRequest.tags` is a digest.
            elif (
                isinstance(node, ast.Attribute)
                and node.attr == "tags"
                and ast.unparse(node.value) != "request"
            ):
                found.append((path.name, ast.unparse(node)))
    assert found == []
