"""Precompile modules without their docstrings, which would otherwise take up memory in every agent.

Run ``python3 bytecode.py FOLDER`` with an interpreter of the same version. Do not use the interpreter in
FOLDER, because its own imports would write bytecode with docstrings there. The source files are kept.
"""

import ast
import sys
from concurrent.futures import ProcessPoolExecutor
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

READ_BY_HELP = ("/gossip/cli/", "/lb/cli/")
"""Path fragments of the modules that keep their docstrings, because ``--help`` prints them."""


class TerseLoader(SourceFileLoader):
    """A loader that writes bytecode without docstrings when it loads a module."""

    def source_to_code(self, data: bytes, path: str, **_: object) -> CodeType:  # type: ignore[override]
        """Compile a module without docstrings."""
        tree = ast.parse(data)
        for node in ast.walk(tree):
            if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef) and (
                ast.get_docstring(node, clean=False) is not None
            ):
                node.body = node.body[1:] or [ast.copy_location(ast.Pass(), node.body[0])]
        return compile(tree, path, "exec", dont_inherit=True)


def compile_module(path: Path) -> None:
    """Write the bytecode of one module."""
    is_read = any(part in str(path) for part in READ_BY_HELP)
    loader = SourceFileLoader if is_read else TerseLoader
    loader(path.stem, str(path)).get_code(path.stem)


if __name__ == "__main__":
    with ProcessPoolExecutor() as pool:
        list(pool.map(compile_module, sorted(Path(sys.argv[1]).rglob("*.py")), chunksize=20))
