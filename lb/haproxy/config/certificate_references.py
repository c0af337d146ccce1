"""Finds the certificates, keys, authorities and revocation lists that a configuration names. No I/O."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from msgspec import Struct

from lb.haproxy.config.bind import Variables, expand_variables, variables_after
from lb.haproxy.config.includes import IncludedFile
from lb.haproxy.config.parser import sections, split_words

_DIRECTIVES = ("bind", "default-bind", "ssl-f-use", "server", "default-server", "server-template", "load")
"""The directives whose options can name a certificate."""
_BASES = ("crt-base", "key-base", "ca-base")
_TRUST_OPTIONS = ("ca-file", "ca-verify-file", "crl-file")
"""The options whose files decide which clients and servers HAProxy trusts."""
_TRUST_SUFFIXES = (".pem", ".crt", ".cer", ".crl")
"""HAProxy ignores the other files in the directory of such an option."""
_NOT_CERTIFICATES = (".ocsp", ".issuer", ".sctl")
"""Suffixes of files in a directory that change without a renewal, or only together with a certificate."""
_BUNDLE_SUFFIXES = ("", ".rsa", ".ecdsa", ".dsa")


class Bases(Struct, frozen=True):
    """The directories of relative paths."""

    certificates: Path
    keys: Path
    authorities: Path


class CertificateReference(Struct, frozen=True):
    """A file or directory that the configuration names."""

    path: Path
    list_bases: Bases | None = None  # only for a ``crt-list``
    is_trust_store: bool = False  # it has authorities or revocation lists, and no keys

    def includes(self, entry: Path) -> bool:
        """Return whether `entry` of this directory matters to what HAProxy loads."""
        if entry.name.startswith("."):
            return False
        return (
            entry.suffix in _TRUST_SUFFIXES if self.is_trust_store else entry.suffix not in _NOT_CERTIFICATES
        )


def may_have_references(content: bytes) -> bool:
    """Return whether `find_references` is worth its time for a file with `content`."""
    return any(option.encode() in content for option in ("crt", *_TRUST_OPTIONS))


def find_references(
    files: Iterable[IncludedFile], directory: Path, variables: Variables | None
) -> tuple[CertificateReference, ...]:
    """Return the files that the TLS options in `files` name. A path with an unknown variable is skipped.

    `files` are in load order. `directory` is HAProxy's working directory, and `variables` its environment.
    """
    found: list[CertificateReference] = []
    start, global_bases = directory, dict[str, str]()
    for file in files:
        for section in sections(file.content):
            bases = global_bases if section.keyword == "global" else dict(global_bases)
            for line in section.lines:
                variables = variables_after(line, variables)
                if line.words[0] not in (*_DIRECTIVES, *_BASES, "default-path"):
                    continue
                keyword, *words = (expand_variables(word, variables) or "" for word in line.words)
                if keyword in _BASES and words:
                    bases[keyword] = words[0]
                elif keyword == "default-path":
                    start = _default_path(words, directory, file.path)
                else:
                    found += _references(
                        words, start, Bases(*(start / bases.get(each, "") for each in _BASES))
                    )
    return tuple(dict.fromkeys(found))


def _default_path(words: list[str], directory: Path, file: Path) -> Path:
    """Return the directory for relative paths after a ``default-path`` line with the arguments `words`."""
    match words:
        case ["config"]:
            return file.parent
        case ["parent"]:
            return file.parent.parent
        case ["origin", path]:
            return directory / path
        case _:
            return directory


def _references(words: Sequence[str], start: Path, bases: Bases) -> Iterator[CertificateReference]:
    for option, value in _file_options(words):
        if option in ("crt", "default-crt"):
            yield CertificateReference(bases.certificates / value)
        elif option == "key":
            yield CertificateReference(bases.keys / value)
        elif option == "crt-list":
            yield CertificateReference(start / value, list_bases=bases)
    yield from _trust_references(words, bases)


def _trust_references(words: Sequence[str], bases: Bases) -> Iterator[CertificateReference]:
    for option, value in _file_options(words):
        if option in _TRUST_OPTIONS:
            yield CertificateReference(bases.authorities / value, is_trust_store=True)


def _file_options(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield each word with the next word. "@" refers to a ``load`` line or to the system's authorities."""
    return ((option, value) for option, value in pairwise(words) if value and not value.startswith("@"))


def list_entries(content: bytes, bases: Bases) -> Iterator[CertificateReference]:
    """Yield the files that the ``crt-list`` file with `content` names."""
    for line in content.decode("utf-8", "replace").split("\n"):
        words = split_words(re.sub(r"[][]", " ", line))  # brackets enclose a certificate's options
        if words and not words[0].startswith("@"):
            yield CertificateReference(bases.certificates / words[0])
        yield from _trust_references(words, bases)


def companions(certificate: Path) -> list[Path]:
    """Return the files that HAProxy may load for ``crt certificate``: the file, its key, and a bundle."""
    files = [f"{certificate}{suffix}" for suffix in _BUNDLE_SUFFIXES]
    keys = [f"{file}.key" for file in (*files, certificate.parent / certificate.stem)]
    return [Path(name) for name in dict.fromkeys((*files, *keys))]
