"""The directory with the combined files that HAProxy loads, and their index. All methods block.

A combined file has a chain and its key, and its name is the digest of its content. The index names the
combined files that are served, each with the file from which its certificate came.
"""

import hashlib
import os
import re
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from gossip.system.atomic_file import replace_file
from gossip.system.safe_read import read_or_empty
from lb.certificates.automatic.storage import STORAGE_NAME
from lb.certificates.pairing import pair_up
from lb.certificates.pem import KeyPair
from lb.certificates.published import Certificate, Origin, Trust
from lb.certificates.temporary import new_temporary_pair

MAX_UNUSED_FILES = 1000
"""How many replaced combined files are kept, because a recent configuration may still name them."""
INDEX_NAME = ".index"
TEMPORARY_NAME = "temporary.pem"
"""This file is in no index, and `Copies.load` rejects it, so no version takes it for a host's certificate."""
_COMBINED_NAME = re.compile(r"[0-9a-f]{32}\.pem")


class Copies:
    """The combined files in `directory`, which nothing else may use."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory.absolute()

    def describe(self, pair: KeyPair, source: str = "", origin: Origin = Origin.OPERATOR) -> Certificate:
        """Return the certificate of `pair`, with the path that its combined file has or will have."""
        # An authority sends the whole chain, but may leave out the root (RFC 8555, section 9.1).
        is_from_root = origin is Origin.ORDERED and pair.trust is Trust.NO_ISSUER
        return Certificate(
            path=self.directory / f"{hashlib.sha256(pair.pem).hexdigest()[:32]}.pem",
            names=pair.names,
            not_before=pair.not_before,
            not_after=pair.not_after,
            key_type=pair.key_type,
            trust=Trust.CHAINED if is_from_root else pair.trust,
            origin=origin,
            source=source,
        )

    def has(self, pair: KeyPair) -> bool:
        """Return whether the combined file of `pair` exists and is intact."""
        return read_or_empty(self.describe(pair).path) == pair.pem

    def add(self, pair: KeyPair) -> None:
        """Write the combined file of `pair`, unless it is intact. Raise OSError if that fails."""
        if not self.has(pair):
            self._write(self.describe(pair).path, pair.pem)

    def temporary(self, hosts: tuple[str, ...]) -> Certificate:
        """Return the temporary certificate for `hosts`. Raise OSError if its file cannot be created."""
        path = self.directory / TEMPORARY_NAME
        pair = pair_up({path: read_or_empty(path)}).pairs.get(path)
        if pair is None:
            pair = new_temporary_pair()
            self._write(path, pair.pem)
        return Certificate(path=path, names=hosts, not_after=pair.not_after, trust=pair.trust)

    def load(self, name: str) -> KeyPair | None:
        """Return the content of the combined file `name`, or None if the file is missing or damaged."""
        path = self.directory / name
        content = read_or_empty(path)
        is_intact = name == f"{hashlib.sha256(content).hexdigest()[:32]}.pem"
        return pair_up({path: content}).pairs.get(path) if is_intact else None

    def load_index(self) -> Iterator[tuple[str, Origin, KeyPair]]:
        """Yield the source, the origin and the content of each file in the index. Skip damaged ones."""
        try:
            index = msgspec.json.decode(
                read_or_empty(self.directory / INDEX_NAME), type=list[tuple[bytes, str]]
            )
        except (msgspec.MsgspecError, ValueError):
            return
        for source, name in index:
            path = os.fsdecode(source)
            # The released format of the index has no field for the origin.
            origin = Origin.ORDERED if STORAGE_NAME in Path(path).parts else Origin.OPERATOR
            if pair := self.load(name):
                yield path, origin, pair

    def save_index(
        self,
        served: Sequence[Certificate],
        previous: Iterable[Certificate],
        pinned: Callable[[], Container[Path]],
    ) -> None:
        """Store `served`, and delete the files that have been unused longest, unless they are `pinned`.

        Raises:
            OSError: a file cannot be written or deleted.
        """
        # Paths are stored as bytes, because a file name need not be UTF-8.
        index = msgspec.json.encode([(os.fsencode(each.source), each.path.name) for each in served])
        if index == (read_or_empty(self.directory / INDEX_NAME) or b"[]"):
            return
        self._write(self.directory / INDEX_NAME, index)
        in_use = {certificate.path for certificate in served}
        for path in {certificate.path for certificate in previous} - in_use:
            with suppress(FileNotFoundError):
                os.utime(path)  # the modification time of an unused file is the end of its use
        unused = [p for p in self.directory.iterdir() if _COMBINED_NAME.fullmatch(p.name) and p not in in_use]
        unused.sort(key=lambda path: path.stat().st_mtime_ns, reverse=True)
        if excess := unused[MAX_UNUSED_FILES:]:
            needed = pinned()
            for path in excess:
                if path not in needed:
                    path.unlink()

    def _write(self, path: Path, content: bytes) -> None:
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.directory.chmod(0o700)
        replace_file(path, content, prefix=".new.", durable=True)
