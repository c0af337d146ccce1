"""Instruments modules, so that each statement sets its own byte in a file that all processes map.

Unlike a tracer, a probe also reports from a subprocess that has no site packages or that is killed.
"""

import ast
from pathlib import Path

from benchmarks.mutation.mutants import functions, statements

HITS = Path("/run/probes")
"""The file with one binary digit for each probe. It exists only inside the sandbox."""
MAX_PROBES = 100_000

Location = tuple[str, ...]
"""A module, a function in it, and the first line of a statement in that function; or a prefix of these."""

_OPEN_HITS = f"""
with open("{HITS}", "r+b") as _hits:
    _hits = __import__("sys").__dict__.setdefault("_hits", __import__("mmap").mmap(_hits.fileno(), 0))
"""


def location_of(module: str, function: str, statement: ast.stmt, lines: list[str]) -> Location:
    """Return a statement's location, which stays valid when other `lines` of the module change."""
    return module, function, lines[statement.lineno - 1].strip()


def instrument(module: str, source: str, probes: dict[Location, int]) -> str:
    """Return `source` with a probe before each statement. New probes get their number in `probes`."""
    tree, lines = ast.parse(source), source.split("\n")
    numbers = {
        statement: probes.setdefault(location_of(module, name, statement, lines), len(probes))
        for name, function in functions(tree)
        for statement in statements(function)
    }
    if not numbers:
        return source
    _InsertProbes(numbers).visit(tree)
    # The docstring and `from __future__` must stay first.
    start = next(i for i, node in enumerate(tree.body) if not isinstance(node, ast.Expr | ast.ImportFrom))
    tree.body[start:start] = ast.parse(_OPEN_HITS).body
    return ast.unparse(tree)


def create_hits() -> None:
    """Create the file, writable for a subprocess that runs as another user."""
    HITS.write_bytes(b"0" * MAX_PROBES)
    HITS.chmod(0o666)


def take_hits() -> int:
    """Return the probes that ran since the previous call, as a bit mask."""
    with HITS.open("r+b") as file:
        digits = file.read()
        file.seek(0)
        file.write(b"0" * MAX_PROBES)
    return int(digits[::-1], 2)


class _InsertProbes(ast.NodeTransformer):
    def __init__(self, numbers: dict[ast.stmt, int]) -> None:
        self._numbers = numbers

    def visit(self, node: ast.AST) -> ast.AST | list[ast.AST]:
        if not isinstance(node, ast.expr):
            self.generic_visit(node)
        if node not in self._numbers:
            return node
        return [*ast.parse(f"_hits[{self._numbers[node]}] = {ord('1')}").body, node]
