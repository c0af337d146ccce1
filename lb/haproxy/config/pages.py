"""Reads the pages that HAProxy serves by itself, and writes them as arguments for haproxy.cfg.

A page's text is part of haproxy.cfg, so HAProxy never opens the operator's file. It therefore starts even if
that file has been deleted, and a rollback restores the page together with the rest of the configuration.
"""

import re
from collections.abc import Iterable
from pathlib import Path

from gossip.errors import ConfigError
from gossip.system.safe_read import read_text
from lb.haproxy.config.parser import Section

MAX_PAGE_BYTES = 15_000
"""A response that HAProxy generates must fit into one buffer of 16 kB, with room for rewriting headers."""
_CONTENT_TYPES = {".json": "application/json", ".txt": "text/plain"}
_ESCAPED = re.compile(rb"[^A-Za-z0-9<>/=.,-]")
"""Matches every byte that could have a meaning for HAProxy.

This includes spaces and colons. HAProxy also loads the file as a map of routes, and then splits long lines.
"""


def read_page(path: str, setting: str) -> str:
    """Return the `page_arguments` of the file at `path`. `setting` names the file in error messages.

    Raises:
        ConfigError: the file cannot be read, is empty, is too large, or is not text.
    """
    text = read_text(Path(path), setting)
    size = len(text.encode())
    if not text.strip() or "\0" in text:
        raise ConfigError(f"{setting} {path} is empty or is not text: write the page as HTML")
    if size > MAX_PAGE_BYTES:
        raise ConfigError(
            f"{setting} {path} has {size} bytes, and HAProxy can serve at most {MAX_PAGE_BYTES}: "
            "load images and styles from another site"
        )
    return page_arguments(text, path)


def page_arguments(text: str, path: str) -> str:
    """Return the arguments with which ``http-request return`` or ``http-error`` serves `text`.

    The suffix of `path` determines the content type. The arguments end with a comment that names `path`.
    """
    content_type = _CONTENT_TYPES.get(Path(path).suffix.lower(), "text/html")
    return (
        f'content-type "{content_type}; charset=utf-8" hdr Cache-Control no-store '
        f'string "{_escape(text)}" # {_escape(path)}'
    )


def find_page(sections: Iterable[Section], path: str) -> str | None:
    """Return the `page_arguments` that were written into `sections` for the file at `path`, if any."""
    comment = f'" # {_escape(path)}'
    for section in sections:
        for line in section.lines:
            if "content-type" in line.words and line.text.endswith(comment):
                return line.text[line.text.index("content-type") :]
    return None


def _escape(text: str) -> str:
    return _ESCAPED.sub(lambda found: b"\\x%02x" % found[0][0], text.encode()).decode()
