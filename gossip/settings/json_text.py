"""Parse JSON files that users may edit (settings, tags, keys), with one-line error messages."""

import json

from gossip.errors import ConfigError
from gossip.system.safe_read import found_at


def parse_json(text: str, source: str) -> object:
    """Return the value in `text`; `source` names the file in error messages.

    Raises:
        ConfigError: the text is not JSON, is nested too deeply, or has a number with thousands of digits.
    """
    if not text.strip():
        raise ConfigError(f"{source} is not valid JSON: it is empty")
    try:
        value: object = json.loads(text)
    except json.JSONDecodeError as error:
        found = found_at(text, error.lineno, error.colno)
        where = f"line {error.lineno}, column {error.colno}"
        raise ConfigError(f"{source} is not valid JSON: {error.msg.lower()} ({where}){found}") from None
    except RecursionError:
        raise ConfigError(f"{source} is not valid JSON: nested too deeply") from None
    except ValueError:
        raise ConfigError(f"{source} is not valid JSON: a number has too many digits") from None
    return value
