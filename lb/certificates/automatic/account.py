"""Checks the settings of the ACME account, and reads the key of its external account binding.

All functions block. No message quotes the key.
"""

from collections.abc import Iterator
from pathlib import Path

from gossip.errors import ConfigError
from gossip.system.safe_read import read_text
from lb.certificates.automatic.settings import EAB_KEY_SOURCES, AcmeSettings, email_warning, parse_eab_key

MAX_KEY_FILE_BYTES = 16 * 1024


def check_account(settings: AcmeSettings) -> Iterator[str]:
    """Yield the warnings about the account's settings.

    Raises:
        ConfigError: the external account binding is incomplete, or its key cannot be read.
    """
    if settings.eab_key and settings.eab_key_file:
        raise ConfigError(f"the account binding has two keys: set either {EAB_KEY_SOURCES}")
    has_key = bool(settings.eab_key or settings.eab_key_file)
    if settings.eab_kid and not has_key:
        raise ConfigError(f"acme_eab_kid needs its key: set {EAB_KEY_SOURCES}")
    if has_key and not settings.eab_kid:
        raise ConfigError("the key of the account binding needs its key ID: set acme_eab_kid")
    if has_key:
        read_eab_key(settings)
    if warning := email_warning(settings):
        yield warning


def read_eab_key(settings: AcmeSettings) -> str:
    """Return the binding's key in base64url. Raise `ConfigError` if its file is unreadable or invalid."""
    if settings.eab_key:
        return settings.eab_key
    text = read_text(Path(settings.eab_key_file), "acme_eab_key_file", MAX_KEY_FILE_BYTES)
    try:
        return parse_eab_key(text)
    except ValueError as error:
        raise ConfigError(f"acme_eab_key_file {settings.eab_key_file}: {error}") from None
