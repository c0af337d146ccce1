"""Generates the mutants of a module. Each mutant changes one statement in one function.

Most mutants omit something, because branch coverage does not notice an omission.
"""

import ast
import copy
from collections.abc import Iterator
from dataclasses import dataclass

Function = ast.FunctionDef | ast.AsyncFunctionDef

_OTHER_COMPARISON = {
    ast.Lt: ast.LtE,
    ast.LtE: ast.Lt,
    ast.Gt: ast.GtE,
    ast.GtE: ast.Gt,
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
}
_TYPE_FIELDS = ("annotation", "returns")


@dataclass(frozen=True)
class Mutant:
    """Replaces `node`, which is `statement` or a part of it, with `replacement`."""

    module: str  # the path, relative to the repository
    source: str
    function: str
    statement: ast.stmt
    node: ast.expr | ast.stmt
    replacement: ast.expr | ast.stmt

    @property
    def lines(self) -> range:
        """The numbers of the replaced lines."""
        return range(self.node.lineno, self.node.end_lineno + 1)

    @property
    def change(self) -> str:
        """A description that stays the same when other lines of the module change."""
        return f"{self.function}: {ast.unparse(self.node)}  ->  {ast.unparse(self.replacement)}"

    def mutated_source(self) -> str:
        """Return the module's new text, in which all other lines keep their numbers."""
        lines = self.source.encode().splitlines(keepends=True)  # the columns of a node count bytes
        first, last = self.lines[0], self.lines[-1]
        before = b"".join(lines[: first - 1]) + lines[first - 1][: self.node.col_offset]
        after = lines[last - 1][self.node.end_col_offset :] + b"".join(lines[last:])
        text = ast.unparse(self.replacement) + "\n" * (last - first)
        if isinstance(self.node, ast.expr):
            text = f"({text})"
        return before.decode() + text + after.decode()


def mutants_of(module: str, source: str) -> Iterator[Mutant]:
    """Yield all mutants of `source`, which is the text of `module`."""
    for name, function in functions(ast.parse(source)):
        for statement in statements(function):
            for node, replacement in _changes(statement):
                yield Mutant(module, source, name, statement, node, replacement)


def functions(scope: ast.Module | ast.ClassDef, prefix: str = "") -> Iterator[tuple[str, Function]]:
    """Yield the functions and methods with their qualified names. A nested function is part of its parent."""
    for node in scope.body:
        if isinstance(node, Function):
            yield prefix + node.name, node
        elif isinstance(node, ast.ClassDef):
            yield from functions(node, f"{prefix}{node.name}.")


def statements(parent: ast.AST) -> Iterator[ast.stmt]:
    """Yield the statements inside `parent` at any depth, without docstrings and `...`."""
    for node in ast.iter_child_nodes(parent):
        is_constant = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        if isinstance(node, ast.stmt) and not is_constant:
            yield node
        if not isinstance(node, ast.expr):
            yield from statements(node)


def _changes(statement: ast.stmt) -> Iterator[tuple[ast.AST, ast.AST]]:
    match statement:
        case ast.Assert() | ast.Expr(value=ast.Call(func=ast.Name(id="assert_never"))):
            return  # correct code behaves the same without these
        case ast.If(test=test):
            yield test, ast.Constant(False)
            yield test, ast.Constant(True)
        case ast.Assign(targets=[ast.Tuple() as targets], value=ast.Tuple()):
            for index, target in enumerate(targets.elts):
                if not isinstance(target, ast.Name):
                    yield target, ast.Name(f"_unused{index}")
        case ast.Assign(targets=[ast.Attribute() | ast.Subscript()]):
            yield statement, ast.Pass()
        case ast.Expr() | ast.AugAssign() | ast.Delete() | ast.Raise() | ast.Break() | ast.Continue():
            yield statement, ast.Pass()
    for expression in _expressions(statement):
        for replacement in (*_omissions(expression), *_substitutions(expression)):
            yield expression, replacement


def _expressions(parent: ast.AST) -> Iterator[ast.expr]:
    """Yield the expressions of one statement, without annotations, patterns and the parts of f-strings."""
    annotations = [getattr(parent, field, None) for field in _TYPE_FIELDS]
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.stmt | ast.pattern | ast.JoinedStr) or node in annotations:
            continue
        if isinstance(node, ast.expr):
            yield node
        yield from _expressions(node)


def _omissions(node: ast.expr) -> Iterator[ast.expr]:
    """Yield `node` without one of its operands, elements, keyword arguments or filters."""
    match node:
        case ast.BoolOp():
            yield from _without_one(node, "values")
        case ast.BinOp(op=ast.Add() | ast.BitOr() | ast.BitAnd() | ast.Mult()):
            yield from (node.left, node.right)
        case ast.BinOp(op=ast.Sub() | ast.Div() | ast.FloorDiv()):
            yield node.left
        case ast.IfExp():
            yield from (node.body, node.orelse)
        case ast.Call(func=ast.Name(id="min" | "max"), args=[_, _]):
            yield from (argument for argument in node.args if not isinstance(argument, ast.Starred))
        case ast.Call():
            yield from _without_one(node, "keywords")
        case ast.List(ctx=ast.Load()) | ast.Set() | ast.Tuple(ctx=ast.Load(), elts=[ast.Starred(), *_]):
            yield from _without_one(node, "elts")
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[ast.Tuple() as choices]):
            yield from (ast.Compare(node.left, node.ops, [fewer]) for fewer in _without_one(choices, "elts"))
        case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp() if node.generators[-1].ifs:
            unfiltered = copy.deepcopy(node)
            unfiltered.generators[-1].ifs = []
            yield unfiltered


def _substitutions(node: ast.expr) -> Iterator[ast.expr]:
    match node:
        case ast.Compare(ops=[operator]) if type(operator) in _OTHER_COMPARISON:
            yield ast.Compare(node.left, [_OTHER_COMPARISON[type(operator)]()], node.comparators)
        case ast.UnaryOp(op=ast.Not()):
            yield node.operand
        case ast.Constant(value=bool(value)):
            yield ast.Constant(not value)


def _without_one(node: ast.expr, field: str) -> Iterator[ast.expr]:
    parts = getattr(node, field)
    for dropped in parts:
        shorter = copy.copy(node)
        setattr(shorter, field, [part for part in parts if part is not dropped])
        yield shorter
