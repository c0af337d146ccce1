"""A temporary copy of one commit, in which modules are mutated and tested. The repository is not changed."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.mutation.fork_server import ForkServer, RunResult

ROOT = Path(__file__).resolve().parents[2]


def commit_of(revision: str) -> str:
    """Return the abbreviated hash of `revision`."""
    return _git("rev-parse", "--short", f"{revision}^{{commit}}").decode().strip()


class Tree:
    """The files of `commit`, extracted into `folder`, and the fork server that runs them."""

    def __init__(self, commit: str, folder: Path, python: str) -> None:
        self.commit = commit
        self._folder = folder
        subprocess.run(("tar", "-x", "-C", str(folder)), input=_git("archive", commit), check=True)
        self._server = ForkServer(python, folder)

    def read(self, module: str) -> str:
        """Return the source of `module`, which is a path relative to the repository root."""
        return (self._folder / module).read_text()

    def modules(self, package: str) -> list[str]:
        """Return the sorted paths of the modules in `package`, excluding subpackages."""
        return sorted(str(path.relative_to(self._folder)) for path in (self._folder / package).glob("*.py"))

    @contextmanager
    def changed(self, module: str, text: str) -> Iterator[None]:
        """Replace the source of `module` with `text` for the duration of the `with` block."""
        path = self._folder / module
        before = path.read_text()
        path.write_text(text)
        try:
            yield
        finally:
            path.write_text(before)

    def run(self, code: str, arguments: tuple[str, ...], limit: float) -> RunResult:
        """Run `code` in the copy with `arguments` in `sys.argv`, for at most `limit` seconds."""
        # Clear Hypothesis's example database, so that one mutant's failures do not help to kill the next.
        shutil.rmtree(self._folder / ".hypothesis", ignore_errors=True)
        return self._server.run(code, arguments, limit)

    def has(self, path: str) -> bool:
        """Return whether `path` exists in the copy."""
        return (self._folder / path).exists()

    def close(self) -> None:
        """Stop the fork server."""
        self._server.close()


def _git(*arguments: str) -> bytes:
    return subprocess.run(("git", "-C", str(ROOT), *arguments), check=True, stdout=subprocess.PIPE).stdout
