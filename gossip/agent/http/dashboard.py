"""Serves the dashboard: one static HTML file with a strict Content Security Policy."""

from __future__ import annotations

import re
from base64 import b64encode
from functools import cache
from hashlib import sha256
from pathlib import Path

from gossip.serving.http_message import Request, Response

FOLDER = Path(__file__).parent
HTML = "text/html; charset=utf-8"
_INLINE = re.compile(r"<(script|style)>(.*?)</\1>", re.DOTALL)


async def show_page(_request: Request) -> Response:
    """Respond with the dashboard."""
    return _page()


@cache
def _page() -> Response:
    """Build the response. Its policy allows only the page's own script and style, identified by hash."""
    text = (FOLDER / "dashboard.html").read_text("utf-8")
    hashes = {kind: _hash(content) for kind, content in _INLINE.findall(text)}
    policy = (
        f"default-src 'none'; script-src {hashes['script']}; style-src {hashes['style']}; "
        "connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'; trusted-types 'none'"
    )
    return Response(text.encode(), content_type=HTML, headers=(("Content-Security-Policy", policy),))


def _hash(content: str) -> str:
    return f"'sha256-{b64encode(sha256(content.encode()).digest()).decode()}'"
