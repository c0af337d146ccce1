"""Finds the stylesheets and scripts that a browser requests from a page's host. This module does no I/O."""

import re
from html.parser import HTMLParser

from gossip.deploy_host.redirects import request_for
from gossip.system.http_check import CheckRequest

_INERT = ("template", "noscript", "noframes", "textarea", "iframe", "xmp")
"""The elements whose content a browser with JavaScript does not load."""
_SCRIPT_TYPE = re.compile(r"|module|(text|application)/(x-)?(java|ecma)script")


def asset_requests(page: CheckRequest, html: str) -> list[CheckRequest]:
    """Return one request for each asset in `html`, which is the response to `page`."""
    parser = _AssetParser()
    parser.feed(html.replace("<![", "<! ["))  # a comment for browsers, but it can make the parser raise
    requests = (request_for(link, page, base) for link, base in parser.links)
    return list({each.path: each for each in requests if each is not None}.values())


class _AssetParser(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.links: list[tuple[str, str]] = []  # each with the base URL that applies to it
        self._base = ""
        self._open_inert: list[str] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag in _INERT:
            self._open_inert.append(tag)
        if self._open_inert:
            return
        # The first of two equal attributes counts, and browsers read a backslash in a URL as a slash.
        attributes = {name: (value or "").strip().replace("\\", "/") for name, value in reversed(attrs)}
        if tag == "base" and not self._base:
            self._base = attributes.get("href", "")
        if link := _asset_link(tag, attributes).partition("#")[0]:
            self.links.append((link, self._base))

    def handle_endtag(self, tag: str) -> None:
        if self._open_inert[-1:] == [tag]:
            self._open_inert.pop()


def _asset_link(tag: str, attributes: dict[str, str]) -> str:
    """Return the URL of the stylesheet or script that an element needs, or ""."""
    if tag == "script" and "nomodule" not in attributes:
        is_executed = _SCRIPT_TYPE.fullmatch(attributes.get("type", "").lower())
        return attributes.get("src", "") if is_executed else ""
    if tag == "link" and "disabled" not in attributes:
        relations = set(attributes.get("rel", "").lower().split())
        if relations & {"stylesheet", "modulepreload"} and "alternate" not in relations:
            return attributes.get("href", "")
    return ""
