"""Precompile modules without their docstrings, which would otherwise take up memory in every agent.

Run ``python3 bytecode.py FOLDER`` with an interpreter of the same version. Do not use the interpreter in
FOLDER, because its own imports would write bytecode with docstrings there. The source files are kept.

With ``--unchecked`` before FOLDER, Python never compares the bytecode with its source. Images need that,
because a copy may lose the modification times, and each start would then compile every module.
"""

import ast
import marshal
import sys
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from importlib.machinery import SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source, source_hash
from pathlib import Path
from types import CodeType

READ_BY_HELP = ("/gossip/cli/", "/lb/cli/")
"""Path fragments of the modules that keep their docstrings, because ``--help`` prints them."""
UNCHECKED_HASH_FLAGS = (1).to_bytes(4, "little")
"""The header field of a bytecode file that is not checked against its source (PEP 552)."""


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


def write_checked(path: Path) -> None:
    """Write a module's bytecode, which is valid while the source keeps its modification time."""
    _loader(path).get_code(path.stem)


def write_unchecked(path: Path) -> None:
    """Write a module's bytecode, which is always valid."""
    cached = Path(cache_from_source(str(path)))
    cached.parent.mkdir(exist_ok=True)
    cached.write_bytes(_unchecked_bytecode(path))


def replace_with_bytecode(path: Path) -> None:
    """Replace a module's source with its bytecode."""
    path.with_suffix(".pyc").write_bytes(_unchecked_bytecode(path))
    path.unlink()


def compile_directory(directory: Path, write: Callable[[Path], None]) -> None:
    """Call `write` for every module under `directory`, on all processors."""
    with ProcessPoolExecutor() as pool:
        list(pool.map(write, sorted(directory.rglob("*.py")), chunksize=20))


def _loader(path: Path) -> SourceFileLoader:
    is_read = any(part in str(path) for part in READ_BY_HELP)
    loader = SourceFileLoader if is_read else TerseLoader
    return loader(path.stem, str(path))


def _unchecked_bytecode(path: Path) -> bytes:
    source = path.read_bytes()
    code = _loader(path).source_to_code(source, str(path))
    return MAGIC_NUMBER + UNCHECKED_HASH_FLAGS + source_hash(source) + marshal.dumps(code)


if __name__ == "__main__":
    compile_directory(Path(sys.argv[-1]), write_unchecked if "--unchecked" in sys.argv else write_checked)
