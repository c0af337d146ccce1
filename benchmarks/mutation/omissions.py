"""Generates mutants that omit something: an operand of ``and`` or ``or``, or a statement that resets state.

Cosmic Ray has no such operators, and branch coverage does not notice either omission.
"""

import ast
from collections.abc import Iterator
from random import Random

from benchmarks.mutation.mutants import Candidate, Mutant, changed_lines
from benchmarks.mutation.tree import Tree

_RESETTING_METHODS = frozenset(("clear", "pop", "discard", "cancel"))


def draw_omissions(tree: Tree, package: str, count: int, seed: int) -> list[Mutant]:
    """Return at most `count` mutants of `package`. The commit and the seed determine which."""
    found = [mutant for module in tree.modules(package) for mutant in omissions(module, tree.read(module))]
    return Random(seed).sample(found, min(count, len(found)))


def omissions(module: str, text: str) -> Iterator[Mutant]:
    """Yield each mutant of the source `text` that drops an operand or a reset."""
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.BoolOp):
            for dropped, _ in enumerate(node.values):
                others = [value for index, value in enumerate(node.values) if index != dropped]
                remaining = others[0] if len(others) == 1 else ast.BoolOp(node.op, others)
                replacement = f"({ast.unparse(remaining)})"
                yield _mutant(module, text, node, replacement, "dropped-operand", dropped)
        elif isinstance(node, ast.FunctionDef) and node.name != "__init__":
            for statement in filter(_is_reset, ast.walk(node)):
                yield _mutant(module, text, statement, "pass", "missing-reset", 0)


def _is_reset(node: ast.AST) -> bool:
    """Return whether `node` sets an attribute to a constant, or removes something from a collection."""
    match node:
        case ast.Assign(targets=[ast.Attribute()], value=ast.Constant()) | ast.Delete():
            return True
        case ast.Expr(value=ast.Call(func=ast.Attribute(attr=method))):
            return method in _RESETTING_METHODS
        case _:
            return False


def _mutant(
    module: str, text: str, node: ast.expr | ast.stmt, replacement: str, operator: str, occurrence: int
) -> Mutant:
    lines = text.encode().splitlines(keepends=True)  # the columns of a node count bytes
    before = b"".join(lines[: node.lineno - 1]) + lines[node.lineno - 1][: node.col_offset]
    after = lines[node.end_lineno - 1][node.end_col_offset :] + b"".join(lines[node.end_lineno :])
    mutated = before.decode() + replacement + after.decode()
    start, end = (node.lineno, node.col_offset), (node.end_lineno, node.end_col_offset)
    return Mutant(Candidate(module, start, end, operator, occurrence), mutated, *changed_lines(text, mutated))
