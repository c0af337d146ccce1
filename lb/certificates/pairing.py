"""Finds the chain and the private key of each certificate among a set of files. No I/O.

The files are matched by content, so their names and their division into files do not matter:

- A certificate's private key may be in any of the files.
- A certificate's chain is the rest of its own file. If its issuer is not there, the chain is built from the
  other files of the same directory.
- A certificate that is in several files, like certbot's cert.pem and fullchain.pem, counts once.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from cryptography import x509
from msgspec import Struct

from lb.certificates.pem import (
    CertificateError,
    KeyPair,
    Parsed,
    combine,
    is_authority,
    is_issued_by,
    parse,
    public_key_of,
)

MAX_INTERMEDIATES = 8
"""Maximum number of issuers that are searched for one certificate. Public CAs need at most three."""

_Issuers = dict[x509.Name, dict[x509.Certificate, Path]]
"""Certificates by subject, each with a file that contains it."""


class Inventory(Struct, frozen=True):
    """What each file contributes. Every file is a key of `pairs`, `problems` or `notes`."""

    pairs: dict[Path, KeyPair] = {}  # by the file that has the certificate
    parts: dict[Path, set[Path]] = {}  # the files from which each of `pairs` was made
    problems: dict[Path, str] = {}  # what the operator must correct
    notes: dict[Path, str] = {}  # why a file is unused, unless it is a part of a served certificate


def pair_up(contents: Mapping[Path, bytes]) -> Inventory:
    """Return the key pairs in the files, and a reason for each other file."""
    inventory, files = Inventory(), dict[Path, Parsed]()
    for path, content in contents.items():
        try:
            files[path] = parse(content)
        except CertificateError as error:
            inventory.problems[path] = str(error)
    keys = {public_key_of(key): (key, path) for path, file in files.items() for key in file.keys}
    issuers = _issuers_by_directory(files)
    for path, leaf in _leaves(files, inventory.notes):
        own_keys = {public_key_of(key): (key, path) for key in files[path].keys}
        match = own_keys.get(public_key_of(leaf)) or keys.get(public_key_of(leaf))
        if match is None and is_authority(leaf):
            inventory.notes[path] = "no served certificate needs this CA certificate"
        elif match is None:
            inventory.problems[path] = "the private key is missing, or does not belong to the certificate"
        else:
            key, key_path = match
            chain = _chain(leaf, path, files[path], issuers[path.parent])
            try:
                inventory.pairs[path] = combine(list(chain), key)
                inventory.parts[path] = {key_path, *chain.values()}
            except CertificateError as error:
                inventory.problems[path] = str(error)
    return inventory


def _leaves(files: Mapping[Path, Parsed], notes: dict[Path, str]) -> Iterator[tuple[Path, x509.Certificate]]:
    """Yield each file's certificate that may be a server's. Add the files without one to `notes`."""
    issuing = _issuing_certificates(files)
    seen: dict[x509.Certificate, Path] = {}
    # Of the files with the same certificate, the file with the longest chain counts.
    for path in sorted(files, key=lambda path: (-len(files[path].certificates), path)):
        file = files[path]
        leaf = next((each for each in file.certificates if each not in issuing), None)
        if leaf in seen:
            notes[path] = f"{seen[leaf]} has the same certificate"
        elif leaf is not None:
            seen[leaf] = path
            yield path, leaf
        elif file.certificates:
            notes[path] = "no served certificate needs this CA certificate"
        elif file.keys:
            notes[path] = "no served certificate has this private key"
        else:
            notes[path] = "the file contains no certificate and no private key"


def _issuing_certificates(files: Mapping[Path, Parsed]) -> set[x509.Certificate]:
    """Return the certificates that have signed another certificate in `files`."""
    certificates = {each for file in files.values() for each in file.certificates}
    by_issuer = defaultdict(list)
    for certificate in certificates:
        by_issuer[certificate.issuer].append(certificate)
    return {
        issuer
        for issuer in certificates
        if any(is_issued_by(certificate, issuer) for certificate in by_issuer[issuer.subject])
    }


def _issuers_by_directory(files: Mapping[Path, Parsed]) -> dict[Path, _Issuers]:
    directories: dict[Path, list[tuple[x509.Certificate, Path]]] = defaultdict(list)
    for path, file in files.items():
        directories[path.parent] += [(certificate, path) for certificate in file.certificates]
    return {directory: _by_subject(certificates) for directory, certificates in directories.items()}


def _by_subject(certificates: Iterable[tuple[x509.Certificate, Path]]) -> _Issuers:
    issuers: _Issuers = {}
    for certificate, path in certificates:
        issuers.setdefault(certificate.subject, {}).setdefault(certificate, path)
    return issuers


def _chain(
    leaf: x509.Certificate, path: Path, file: Parsed, in_directory: _Issuers
) -> dict[x509.Certificate, Path]:
    """Return `leaf` and the certificates to send after it, each with its file. `leaf` is in `path`."""
    own = dict.fromkeys(file.certificates, path)
    issuers = _follow_issuers(leaf, _by_subject(own.items())) or _follow_issuers(leaf, in_directory)
    # The rest of the file may be an alternative chain, which the operator has chosen.
    return {leaf: path} | issuers | own


def _follow_issuers(leaf: x509.Certificate, candidates: _Issuers) -> dict[x509.Certificate, Path]:
    """Return the issuer of `leaf`, that certificate's issuer, and so on."""
    chain: dict[x509.Certificate, Path] = {}
    last = leaf
    while len(chain) < MAX_INTERMEDIATES:
        named = candidates.get(last.issuer, {})
        issuers = [each for each in named if each not in chain and is_issued_by(last, each)]
        if not issuers:
            break
        last = max(issuers, key=lambda issuer: issuer.not_valid_after_utc)
        chain[last] = named[last]
    return chain
