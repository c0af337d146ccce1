"""Check the sizes of the source: a module has at most 650 lines, and a function should have at most 50.

Run this file as a script. It exits with 1 if a module is too long. A long function is only listed, because a
hard limit rewards packing several decisions into one expression.
"""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

MAX_MODULE_LINES = 650
ADVISED_FUNCTION_LINES = 50


def long_functions(text: str) -> Iterator[str]:
    """Yield the line number and a message for each long function of the module `text`."""
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            length = (node.end_lineno or node.lineno) - node.lineno + 1
            if length > ADVISED_FUNCTION_LINES:
                yield f"{node.lineno}: advice: {node.name} has {length} lines; consider splitting it"


def main() -> int:
    """Check both packages."""
    modules = sorted(path for package in ("gossip", "lb") for path in (ROOT / package).rglob("*.py"))
    too_long = 0
    for path in modules:
        text = path.read_text()
        name = path.relative_to(ROOT)
        for advice in long_functions(text):
            print(f"{name}:{advice}")
        lines = text.count("\n")
        if lines > MAX_MODULE_LINES:
            print(f"{name}: {lines} lines, at most {MAX_MODULE_LINES}")
            too_long += 1
    print(f"sizes: {too_long} of {len(modules)} modules are too long")
    return 1 if too_long else 0


if __name__ == "__main__":
    sys.exit(main())
