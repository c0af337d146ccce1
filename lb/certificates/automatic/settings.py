"""The settings of automatic certificates, and the host names to which they apply. No I/O."""

import re
from collections.abc import Iterable

from msgspec import Struct

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
_EMAIL = re.compile(r"(?=.{3,254}\Z)[A-Za-z0-9._+'=-]+@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)+")
_DIRECTORY_URL = re.compile(r"https://[A-Za-z0-9\[][A-Za-z0-9.:\[\]_-]{0,260}(/[!-~]{0,700})?")
_DNS_NAME = re.compile(r"(?=.{1,253}\Z)([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z][a-z0-9-]{0,62}")
"""Matches a name with at least two labels. It matches neither a wildcard nor an IP address."""
_LOCAL_SUFFIXES = (".localhost", ".local", ".localdomain", ".internal", ".lan", ".home.arpa")


class AcmeSettings(Struct, frozen=True):
    """The certificate authority, and the account's contact address."""

    email: str
    directory_url: str
    ca_file: str = ""  # verifies the authority's own HTTPS certificate; "" for the public roots


def parse_email(value: object) -> str:
    """Return `value`. Raise ValueError unless it is empty or one email address."""
    if not isinstance(value, str) or (value and not _EMAIL.fullmatch(value)):
        raise ValueError("expected one email address, such as ops@example.com")
    return value


def parse_directory_url(value: object) -> str:
    """Return `value`. Raise ValueError unless it is an HTTPS URL."""
    if not isinstance(value, str) or not _DIRECTORY_URL.fullmatch(value):
        raise ValueError("expected the URL of an ACME directory, such as https://ca.example.com/directory")
    return value


def public_hosts(routes: Iterable[str]) -> tuple[str, ...]:
    """Return the hosts of `routes` in alphabetical order, without wildcards, addresses and local names."""
    hosts = {route.partition("/")[0] for route in routes}
    return tuple(sorted(h for h in hosts if _DNS_NAME.fullmatch(h) and not h.endswith(_LOCAL_SUFFIXES)))
