"""The directory of the crt-lists. A ``bind`` line names a list, because it has room for few certificates.

The name of a crt-list is the digest of its content. So a renewed certificate changes haproxy.cfg.
All methods block.
"""

import hashlib
import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from gossip.errors import ConfigError, os_reason
from gossip.system.atomic_file import replace_file
from gossip.system.safe_read import read_or_empty
from lb.certificates.crt_list import Entries, format_crt_list, parse_crt_list
from lb.certificates.published import CRT_LIST_PATH, CRT_LISTS_NAME, Certificate

MAX_CRT_LISTS = 200
"""How many crt-lists are kept. A configuration in the history may still name an older list."""
MAX_FILE_BYTES = 64 * 1024 * 1024
"""Maximum size of a crt-list, and of a configuration that is searched for its list."""


def list_named_by(config: bytes | None) -> str:
    """Return the name of the crt-list in the HAProxy configuration `config`, or ""."""
    match = CRT_LIST_PATH.search(os.fsdecode(config or b""))
    return match[1] if match else ""


def read_config(path: Path) -> bytes:
    """Return the HAProxy configuration in `path`, or nothing if the file cannot be read."""
    return read_or_empty(path, MAX_FILE_BYTES)


class ListFiles:
    """The crt-lists of the haproxy.cfg in the directory `parent`.

    A list that one of the files `configs` names is never deleted. During a freeze, that list can be very old.
    """

    def __init__(self, parent: Path, configs: Sequence[Path]) -> None:
        self._directory = parent / CRT_LISTS_NAME
        self._configs = configs

    def pinned_copies(self) -> set[Path]:
        """Return the combined files without which HAProxy could not load `configs`."""
        return {path for name in self._pinned_names() for path in self.read(name)}

    def _pinned_names(self) -> set[str]:
        return {list_named_by(read_config(path)) for path in self._configs}

    def read(self, name: str) -> Entries:
        """Return the entries of the list `name`, or none if the list cannot be read."""
        return parse_crt_list(read_or_empty(self._directory / name, MAX_FILE_BYTES))

    def write(self, certificates: Iterable[Certificate]) -> Path:
        """Return the path of a list that serves `certificates`. Raise `ConfigError` if it is unwritable."""
        content = format_crt_list(certificates)
        path = self._directory / hashlib.sha256(content).hexdigest()[:32]
        try:
            self._write(path, content)
        except OSError as error:
            raise ConfigError(f"cannot write the list of certificates {path}: {os_reason(error)}") from None
        return path

    def _write(self, path: Path, content: bytes) -> None:
        if path.is_file() and path.read_bytes() == content:
            return
        self._directory.mkdir(mode=0o700, exist_ok=True)
        older = sorted(self._directory.iterdir(), key=os.path.getmtime, reverse=True)
        replace_file(path, content, prefix=".new.", durable=True)
        if excess := older[MAX_CRT_LISTS:]:
            needed = {path.name, *self._pinned_names()}
            for unused in excess:
                if unused.name not in needed:
                    unused.unlink()
