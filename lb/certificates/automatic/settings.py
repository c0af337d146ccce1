"""The settings of automatic certificates, and the host names to which they apply. No I/O."""

import re
from collections.abc import Iterable

from msgspec import Struct

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
_LETS_ENCRYPT_URL = re.compile(r"https://[^/]*\.letsencrypt\.org\.?[:/]", re.IGNORECASE)
_EMAIL = re.compile(r"(?=.{3,254}\Z)[A-Za-z0-9._+'=-]+@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)+")
_DIRECTORY_URL = re.compile(r"https://[A-Za-z0-9\[][A-Za-z0-9.:\[\]_-]{0,260}(/[!-~]{0,700})?")
_DNS_NAME = re.compile(r"(?=.{1,253}\Z)([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z][a-z0-9-]{0,62}")
"""Matches a name with at least two labels. It matches neither a wildcard nor an IP address."""
_LOCAL_SUFFIXES = (".localhost", ".local", ".localdomain", ".internal", ".lan", ".home.arpa")
_RESERVED_SUFFIXES = (".example", ".invalid", ".test", ".corp", ".home")
_EXAMPLE_DOMAINS = ("example.com", "example.net", "example.org")
_EAB_KID = re.compile(r"[!-~]{0,500}")
_EAB_KEY = re.compile(r"([A-Za-z0-9_+/-]{4}){1,500}([A-Za-z0-9_+/-]{2,3})?")
_KEY_INSTEAD_OF_PATH = re.compile(r"[A-Za-z0-9_-]{43,}=*")
"""Matches a key of at least 256 bits."""
EAB_KEY_SOURCES = "acme_eab_key_file or GOSSIP_LB_ACME_EAB_KEY"


class AcmeSettings(Struct, frozen=True):
    """The certificate authority, and what it needs to create an account."""

    email: str
    directory_url: str
    ca_file: str = ""  # verifies the authority's own HTTPS certificate; "" for the public roots
    eab_kid: str = ""  # the key ID of an external account binding (RFC 8555, section 7.3.4); "" for none
    eab_key_file: str = ""
    eab_key: str = ""  # a secret, used instead of `eab_key_file`

    def __repr__(self) -> str:
        """Leave out the secret."""
        return f"AcmeSettings({self.email!r}, {self.directory_url!r}, ...)"


def parse_email(value: object) -> str:
    """Return `value`. Raise ValueError unless it is empty or one email address."""
    if not isinstance(value, str) or (value and not _EMAIL.fullmatch(value)):
        raise ValueError("expected one email address, such as you@your-domain.com")
    return value


def parse_directory_url(value: object) -> str:
    """Return `value`. Raise ValueError unless it is an HTTPS URL."""
    if not isinstance(value, str) or not _DIRECTORY_URL.fullmatch(value):
        raise ValueError("expected the URL of an ACME directory, such as https://ca.example.com/directory")
    return value


def parse_eab_kid(value: str) -> str:
    """Return `value`. Raise ValueError unless it could be a key ID."""
    if not _EAB_KID.fullmatch(value):
        raise ValueError("expected the key ID that the authority has given you, as text without spaces")
    return value


def parse_eab_key(value: str) -> str:
    """Return the key without whitespace and padding. Raise ValueError, which never quotes the key."""
    key = "".join(value.split()).rstrip("=")
    if not _EAB_KEY.fullmatch(key):
        raise ValueError("expected only the HMAC key that the authority has given you, in base64url")
    return key


def parse_eab_key_file(value: str) -> str:
    """Return `value`. Raise ValueError if it is the key itself, which messages would show like a path."""
    if _KEY_INSTEAD_OF_PATH.fullmatch(value):
        raise ValueError("expected the path of a file that contains the key, such as /etc/gossip/eab.key")
    return value


def email_warning(settings: AcmeSettings) -> str | None:
    """Return a warning if the contact address is an example, or Let's Encrypt is used and rejects it."""
    domain = settings.email.partition("@")[2].lower()
    is_public = not why_not_ordered(domain, LETS_ENCRYPT) and not domain.endswith(_RESERVED_SUFFIXES)
    is_lets_encrypt = bool(_LETS_ENCRYPT_URL.match(settings.directory_url))
    if domain in _EXAMPLE_DOMAINS or (is_lets_encrypt and not is_public):
        return (
            f"acme_email {settings.email}: Let's Encrypt rejects addresses at {domain}: use your own address"
        )
    return None


def orderable_hosts(routes: Iterable[str], directory_url: str) -> tuple[str, ...]:
    """Return the hosts of `routes` for which the authority may issue certificates, in alphabetical order."""
    hosts = {route.partition("/")[0] for route in routes}
    return tuple(sorted(host for host in hosts if not why_not_ordered(host, directory_url)))


def why_not_ordered(host: str, directory_url: str) -> str | None:
    """Return why no certificate for `host` is ordered from the authority at `directory_url`, or None."""
    if host.startswith("*"):
        return "a wildcard is not ordered, because it needs a DNS challenge: use certbot or lego"
    if not _DNS_NAME.fullmatch(host):
        return "only full DNS names such as shop.example.com are ordered: add your own certificate"
    if host.endswith(_LOCAL_SUFFIXES) and _LETS_ENCRYPT_URL.match(directory_url):
        return "Let's Encrypt rejects local names: add your own certificate, or set acme_directory"
    return None
