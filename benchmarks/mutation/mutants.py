"""Generates random mutants with Cosmic Ray's operators (numbers, comparisons, arithmetic, conditions).

A source location is chosen first, and then one of its mutations. With a uniform choice among all mutations,
most would be one of the dozen replacements for each ``+`` or ``<``. Mutations that have no effect at run
time, such as changes to annotations, are skipped.
"""

import ast
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random

from benchmarks.mutation.tree import Tree


@dataclass(frozen=True, order=True)
class Candidate:
    """One possible mutation at one location in a module."""

    module: str
    start: tuple[int, int]  # line (starting at 1) and column
    end: tuple[int, int]
    operator: str
    occurrence: int

    @property
    def location(self) -> tuple[str, tuple[int, int], tuple[int, int]]:
        """The module, start and end of the mutated code."""
        return self.module, self.start, self.end

    def __str__(self) -> str:
        """Return a name that is stable across runs on the same commit."""
        return f"{self.module}:{self.start[0]}:{self.start[1]} {self.operator} {self.occurrence}"


@dataclass(frozen=True)
class Mutant:
    """An applied mutation: the module's new text, and the changed lines before and after."""

    candidate: Candidate
    text: str
    before: str
    after: str


def candidates(tree: Tree, package: str) -> list[Candidate]:
    """Return all possible mutations of the modules in `package`, sorted. This needs Cosmic Ray."""
    from cosmic_ray.ast import ast_nodes, get_ast
    from cosmic_ray.plugins import get_operator, operator_names

    classes = [(name, get_operator(name)) for name in sorted(operator_names())]
    operators = [(name, known()) for name, known in classes if not known.arguments()]
    found = []
    for module in tree.modules(package):
        nodes = list(ast_nodes(get_ast(tree.read(module))))
        for name, operator in operators:
            locations = [location for node in nodes for location in operator.mutation_positions(node)]
            found += [
                Candidate(module, start, end, name, number) for number, (start, end) in enumerate(locations)
            ]
    return sorted(found)


def in_random_order(found: Sequence[Candidate], rng: Random) -> Iterator[Candidate]:
    """Yield all candidates in random order, in rounds that take one candidate from each location."""
    by_location: dict[tuple[str, tuple[int, int], tuple[int, int]], list[Candidate]] = {}
    for candidate in found:
        by_location.setdefault(candidate.location, []).append(candidate)
    for at_location in by_location.values():
        rng.shuffle(at_location)
    while by_location:
        locations = list(by_location)
        rng.shuffle(locations)
        for location in locations:
            yield by_location[location].pop()
            if not by_location[location]:
                del by_location[location]


def draw(tree: Tree, package: str, count: int, seed: int) -> list[Mutant]:
    """Return `count` mutants of `package`. The commit, seed and Cosmic Ray version determine which."""
    from cosmic_ray.mutating import mutate_code
    from cosmic_ray.plugins import get_operator

    drawn: list[Mutant] = []
    seen: set[tuple[str, str]] = set()  # two operators can produce the same text
    for candidate in in_random_order(candidates(tree, package), Random(seed)):
        if len(drawn) == count:
            break
        original = tree.read(candidate.module)
        text = mutate_code(original, get_operator(candidate.operator)(), candidate.occurrence)
        if text is None or not can_matter(original, text) or (candidate.module, text) in seen:
            continue
        seen.add((candidate.module, text))
        drawn.append(Mutant(candidate, text, *changed_lines(original, text)))
    return drawn


def can_matter(original: str, mutant: str) -> bool:
    """Return whether the two sources differ in anything other than annotations and type aliases."""
    return _without_types(original) != _without_types(mutant)


def changed_lines(original: str, mutant: str) -> tuple[str, str]:
    """Return the differing lines of `original` and of `mutant`, without indentation."""
    before, after = original.splitlines(), mutant.splitlines()
    while before and after and before[0] == after[0]:
        del before[0], after[0]
    while before and after and before[-1] == after[-1]:
        del before[-1], after[-1]
    return tuple(" ".join(line.strip() for line in lines) for lines in (before, after))


class _StripTypes(ast.NodeTransformer):
    """Removes the parts of a syntax tree that only matter to the type checker."""

    def visit_arg(self, node: ast.arg) -> ast.arg:
        node.annotation = None
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.FunctionDef:
        node.returns = None
        self.generic_visit(node)
        return node

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        # Keep the name of a struct field. Only mypy checks its type.
        node.annotation = ast.Constant(None)
        self.generic_visit(node)
        return node

    def visit_Assign(self, node: ast.Assign) -> ast.AST | None:
        return None if _is_alias(node.value) else self.generic_visit(node)

    def visit_If(self, node: ast.If) -> ast.AST | None:
        is_for_types = "TYPE_CHECKING" in ast.dump(node.test)  # this also matches the negated condition
        return None if is_for_types else self.generic_visit(node)


def _without_types(text: str) -> str:
    try:
        return ast.dump(_StripTypes().visit(ast.parse(text)))
    except SyntaxError:
        return text


def _is_alias(value: ast.expr) -> bool:
    """Return whether `value` is a union of type names, as in `Message = Ping | Ack`."""
    if isinstance(value, ast.BinOp):
        return _is_alias(value.left) and _is_alias(value.right)
    return isinstance(value, ast.Name) and value.id[:1].isupper() and not value.id.isupper()
