"""The rows of the table: the manual's HAProxy snippets, and the lines that operators usually add."""

import json
import re
from enum import Flag, auto
from textwrap import dedent
from typing import NamedTuple

from tests.e2e.busy.operators.clients import PASSWORD
from tests.support.load import HTTP_PORT, HTTPS_PORT


class Pin(Flag):
    """What should keep a client on its server."""

    NONE = 0
    COOKIE = auto()
    TABLE = auto()
    CONSISTENT_HASH = auto()  # a client may move to a new server
    MODULO_HASH = auto()  # any client may move when the servers change


class Row(NamedTuple):
    """A configuration. ``{static}`` is the address of a server without an agent."""

    settings: str = ""  # of lb.toml
    own_lines: str | None = None  # of the backend in a user-managed haproxy.cfg
    pin: Pin = Pin.NONE
    bind_options: str = ""

    def mentions(self, text):
        return text in f"{self.settings} {self.own_lines}"


CONSISTENT = "balance source\nhash-type consistent"
INSERT = "cookie SERVER insert indirect nocache"
BACKEND_LINES = {
    "inserted-cookie": (f"{INSERT} dynamic\ndynamic-cookie-key secret", Pin.COOKIE),
    "modulo-hash": ("balance source", Pin.MODULO_HASH),
    "consistent-hash": (CONSISTENT, Pin.CONSISTENT_HASH),
    "header-hash": ("balance hdr(X-User)\nhash-type consistent", Pin.CONSISTENT_HASH),
    "slowstart": ("default-server slowstart 30s", Pin.NONE),
    "slowstart-with-rise": ("default-server slowstart 30s rise 2", Pin.NONE),
    "backup": ("server spare {static} check backup", Pin.NONE),
}
"""Lines that are tried in the setting ``lines``, and in a user-managed haproxy.cfg."""
CLIENT_CERTIFICATES = "verify required ca-file {folder}/ca.pem"
STICK_TABLE = "stick-table type ip size 10k expire 1h peers local\nstick on src"


def backend_settings(lines="", more=""):
    return f"[lb.backend.web]\nlines = {json.dumps(lines.splitlines())}\n{more}\n"


USUAL_ROWS = {
    **{name: Row(backend_settings(lines), pin=pin) for name, (lines, pin) in BACKEND_LINES.items()},
    **{f"own-{name}": Row(own_lines=lines, pin=pin) for name, (lines, pin) in BACKEND_LINES.items()},
    "sticky-cookie": Row(backend_settings(more='sticky_cookie = "server"'), pin=Pin.COOKIE),
    "page-cookie": Row(backend_settings(more='page_cookie = "server"'), pin=Pin.COOKIE),
    "cookie-and-hash": Row(
        '[lb]\nmode = "reload"\n' + backend_settings(CONSISTENT, 'sticky_cookie = "server"'),
        pin=Pin.COOKIE | Pin.CONSISTENT_HASH,
    ),
    "stick-table": Row(backend_settings(STICK_TABLE.replace(" peers local", "")), pin=Pin.TABLE),
    "client-certificates": Row(bind_options=CLIENT_CERTIFICATES),
    "own-expiring-cookie": Row(own_lines=f"{INSERT} maxidle 30m maxlife 8h", pin=Pin.COOKIE),
    "own-prefixed-cookie": Row(own_lines="cookie session prefix nocache", pin=Pin.COOKIE),
    "own-rewritten-cookie": Row(own_lines="cookie session rewrite", pin=Pin.COOKIE),
    "own-cookie-and-hash": Row(own_lines=f"{CONSISTENT}\n{INSERT}", pin=Pin.COOKIE | Pin.CONSISTENT_HASH),
    "own-stick-table": Row(own_lines=STICK_TABLE, pin=Pin.TABLE),
    "own-client-certificates": Row(own_lines="", bind_options=CLIENT_CERTIFICATES),
    "own-verifyhost": Row(own_lines="default-server ssl ca-file {folder}/ca.pem verifyhost web.internal"),
    "own-https-check": Row(
        own_lines="option httpchk GET /healthz\nhttp-check send hdr X-Forwarded-Proto https"
    ),
}

EXAMPLE_VALUES = {
    "10.0.0.9:8000": "{static}",
    "192.0.2.0/24": "127.255.0.0/16",
    "/etc/gossip/ca.pem": "{folder}/ca.pem",
    "/etc/ssl/site.pem": "{folder}/certificates/shop.pem",
    '":80"': f'"{{address}}:{HTTP_PORT}"',
    '":443 ': f'"{{address}}:{HTTPS_PORT} ',
    "maxconn 20000": "maxconn 400",  # within any limit of file descriptors
    "[lb.backend.api]": "[lb.backend.web]",
}
"""What a reader would replace in a snippet."""


def manual_rows(root):
    """Return a row for each snippet of the manual below `root`, by the snippet's heading."""
    rows = {}
    for page in sorted((root / "docs").rglob("*.md")):
        for found in re.finditer(r"(?ms)```\w*\n(.*?)```|`(lines = [^`]+)`|^#+ ([^\n]+)", page.read_text()):
            block, inline, title = found.groups()
            if title:
                heading = re.sub(r"\W+", "-", title.lower())
            elif row := _row_of(f"[lb.backend.web]\n{inline}" if inline else dedent(block)):
                rows[f"{heading}-{len(rows)}" if heading in rows else heading] = row
    return rows


def _row_of(snippet):
    if backend := re.match(r"(?s)backend \w+\n(.*?)(# gossip-lb: begin|$)", snippet):
        return Row(own_lines=backend[1])
    if "lines = " not in snippet:
        return None
    for example, value in EXAMPLE_VALUES.items():
        snippet = snippet.replace(example, value)
    assert not re.search(r"\b(?!127)(\d+\.){3}\d", snippet), f"add this address to EXAMPLE_VALUES: {snippet}"
    if "lb.password" in snippet:
        snippet += f'basic_auth = "{PASSWORD}"\n'
    return Row(re.sub(r"(?m)^\+", "", snippet))
