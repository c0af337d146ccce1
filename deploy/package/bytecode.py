"""Compiles modules ahead, without the docstrings that nobody reads: an agent would keep them in its memory.

``python3 bytecode.py FOLDER`` is for an interpreter of the same version, but not for the one in FOLDER: its
own imports would leave bytecode with docstrings there. The source stays beside the bytecode.
"""

import ast
import sys
from concurrent.futures import ProcessPoolExecutor
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

READ_BY_HELP = ("/gossip/cli/", "/lb/cli/")
"""Parts of the paths of modules whose docstrings are the text of ``--help``."""


class TerseLoader(SourceFileLoader):
    """Reads a module and, as every import does, leaves its bytecode beside it."""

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
