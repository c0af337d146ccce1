"""A copy of the working tree, and the namespaces in which its code runs.

A mutant may signal the wrong process or delete the wrong file. It therefore has its own processes, network,
/tmp and /run, and all other files except the copy are read-only. The copy is mounted at the path of the
working tree, so a subprocess imports the copy however it was started.
"""

import ctypes
import os
import re
import struct
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
STATE = ROOT / "build/mutants"
"""Holds the copies and the coverage map between runs."""
PYTEST = ("-m", "pytest", "-qx", "--tb=line", "--assert=plain", "-rfE", "--isolate")
TIME_LIMIT = 900.0
"""Seconds for one command. Simulated sites that do not converge run until their timeout, which is slow."""

_INSTALLED = (".venv", ".peers")
_PRIVATE = ("/tmp", "/var/tmp", "/run", "/dev/shm")
_MS_BIND, _MS_REC = 0x1000, 0x4000  # <linux/mount.h>
_SYS_MOUNT_SETATTR, _AT_FDCWD, _AT_RECURSIVE = 442, -100, 0x8000
_LIBC = ctypes.CDLL(None, use_errno=True)


def git(*arguments: str) -> str:
    """Return the output of a git command in the working tree."""
    return subprocess.run(("git", *arguments), cwd=ROOT, check=True, capture_output=True, text=True).stdout


def working_tree() -> dict[str, bytes]:
    """Return the content of each file that git does not ignore, including uncommitted changes."""
    names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    return {name: (ROOT / name).read_bytes() for name in sorted(names) if (ROOT / name).is_file()}


class Sandbox:
    """A directory that contains `files`. Unchanged modules keep their bytecode from the previous run."""

    def __init__(self, name: str, files: Mapping[str, bytes]) -> None:
        self._folder = STATE / name
        for path in list(self._folder.rglob("*")):
            is_wanted = path.suffix == ".pyc" or str(path.relative_to(self._folder)) in files
            if path.is_file() and not is_wanted:
                path.unlink()
        for file, content in files.items():
            path = self._folder / file
            if not path.exists() or path.read_bytes() != content:
                _write(path, content)

    @contextmanager
    def changed(self, module: str, source: str) -> Iterator[None]:
        """Replace the text of `module` for the duration of the `with` block."""
        path = self._folder / module
        original = path.read_bytes()
        _write(path, source.encode())
        try:
            yield
        finally:
            _write(path, original)

    def python(self, *arguments: str) -> list[str]:
        """Return the command that runs Python with `arguments` inside the sandbox."""
        user = ["--map-root-user"] if os.geteuid() else []
        unshare = ["unshare", *user, "--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
        ends_with_caller = ["setpriv", "--pdeathsig", "KILL"]
        return [*ends_with_caller, *unshare, sys.executable, __file__, str(self._folder), *arguments]

    def first_failure(self, *arguments: str) -> str | None:
        """Run Python with `arguments`. Return None if it succeeds, and otherwise what has failed."""
        command = self.python(*arguments)
        try:
            subprocess.run(command, capture_output=True, text=True, timeout=TIME_LIMIT, check=True)
        except subprocess.TimeoutExpired:
            return f"no end within {TIME_LIMIT:g} s"
        except subprocess.CalledProcessError as error:
            named = re.search(r"^(?:FAILED|ERROR) (.*)", error.stdout, re.MULTILINE)
            last_line = (error.stdout + error.stderr).strip().rpartition("\n")[2]
            return named[1] if named else f"exit code {error.returncode}: {last_line}"
        return None


def call_libc(function: str, *arguments: object) -> None:
    """Call a function of the C library, and raise OSError if it fails."""
    if getattr(_LIBC, function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function}{arguments}: {os.strerror(ctypes.get_errno())}")


def mount(source: str | Path, target: str | Path, kind: str = "") -> None:
    """Mount a new file system of this `kind`. Without a kind, make a bind mount."""
    flags = 0 if kind else _MS_BIND | _MS_REC
    Path(target).mkdir(parents=True, exist_ok=True)
    call_libc("mount", os.fsencode(source), os.fsencode(target), kind.encode(), flags, None)


def _write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    path.chmod(0o755 if content.startswith(b"#!") else 0o644)
    # Python compares only the length and the time in seconds, which two mutants can share.
    for bytecode in path.parent.glob(f"__pycache__/{path.stem}.*"):
        bytecode.unlink()


def _set_read_only(path: str | Path, *, is_read_only: bool, flags: int = 0) -> None:
    change = struct.pack("4Q", is_read_only, not is_read_only, 0, 0)
    size = ctypes.c_size_t(len(change))
    call_libc("syscall", _SYS_MOUNT_SETATTR, _AT_FDCWD, os.fsencode(path), flags, change, size)


def _enter(folder: str, *arguments: str) -> None:
    """Set up the mounts of the new namespaces, and become Python with `arguments`."""
    if os.getpid() != 1:
        sys.exit("this program changes mounts, so it must be started by Sandbox.python")
    os.chdir(folder)
    for name in _INSTALLED:
        if (ROOT / name).exists():
            mount(ROOT / name, name)
    _set_read_only("/", is_read_only=True, flags=_AT_RECURSIVE)
    for private in _PRIVATE:
        mount("tmpfs", private, "tmpfs")
    mount(".", ROOT)
    _set_read_only(ROOT, is_read_only=False)
    os.chdir(ROOT)
    os.setsid()  # a signal to the process group must not reach the caller
    os.environ.update(PYTHONDONTWRITEBYTECODE="", PYTHONHASHSEED="0", TMPDIR="/tmp")
    os.execv(sys.executable, (sys.executable, *arguments))


if __name__ == "__main__":
    _enter(*sys.argv[1:])
