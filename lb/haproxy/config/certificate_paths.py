"""Finds the certificate and key files that a configuration names. No I/O."""

from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path

from msgspec import Struct

from lb.haproxy.config.bind import Variables, expand_variables, variables_after
from lb.haproxy.config.includes import IncludedFile
from lb.haproxy.config.parser import sections, split_words

_DIRECTIVES = ("bind", "default-bind", "ssl-f-use", "server", "default-server", "server-template", "load")
"""The directives whose options can name a certificate."""
_BASES = ("crt-base", "key-base")
_BUNDLE_SUFFIXES = ("", ".rsa", ".ecdsa", ".dsa")


class CertificateReference(Struct, frozen=True):
    """A file or directory that the configuration names."""

    path: Path
    list_base: Path | None = None  # only for a ``crt-list``: the directory of its relative entries


def find_references(
    files: Iterable[IncludedFile], directory: Path, variables: Variables | None
) -> tuple[CertificateReference, ...]:
    """Return the certificates, keys and lists that `files` name. A path with an unknown variable is skipped.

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
                    found += _references(words, start, bases)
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


def _references(words: list[str], start: Path, bases: dict[str, str]) -> Iterator[CertificateReference]:
    certificates, keys = (start / bases.get(base, "") for base in _BASES)
    for option, value in pairwise(words):
        if not value or value.startswith("@"):  # "@" refers to a ``load`` line, which names the file
            continue
        if option in ("crt", "default-crt"):
            yield CertificateReference(certificates / value)
        elif option == "key":
            yield CertificateReference(keys / value)
        elif option == "crt-list":
            yield CertificateReference(start / value, list_base=certificates)


def list_entries(content: bytes, base: Path) -> list[Path]:
    """Return the certificates that the ``crt-list`` file with `content` names."""
    lines = (split_words(line) for line in content.decode("utf-8", "replace").split("\n"))
    return [base / words[0] for words in lines if words and not words[0].startswith("@")]


def companions(certificate: Path) -> list[Path]:
    """Return the files that HAProxy may load for ``crt certificate``: the file, its key, and a bundle."""
    files = [f"{certificate}{suffix}" for suffix in _BUNDLE_SUFFIXES]
    keys = [f"{file}.key" for file in (*files, certificate.parent / certificate.stem)]
    return [Path(name) for name in dict.fromkeys((*files, *keys))]
