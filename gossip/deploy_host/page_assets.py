"""Finds the stylesheets and scripts that a page needs, as a browser does. This module does no I/O.

A wrong finding would reject a good release, so whatever a browser might skip is left out.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum, auto
from html import unescape
from html.entities import html5
from html.parser import HTMLParser
from typing import NamedTuple

from gossip.deploy_host.http_response import Response
from gossip.deploy_host.redirects import host_of, is_relative, request_for
from gossip.system.http_check import CheckRequest

MAX_URLS = 1000
"""Assets of one page that are considered. Resolving a URL takes time, during which no deadline applies."""
_INERT = ("template", "noscript", "noframes", "textarea", "iframe", "xmp")
"""The elements whose content a browser with JavaScript does not load."""
_JAVASCRIPT = re.compile(
    r"(text|application)/(x-)?(java|ecma)script|text/(javascript1\.[0-5]|jscript|livescript)"
)
_BLOCKED_SCRIPT = re.compile(r"(audio|image|video)/.*|text/csv")
"""The types that the Fetch standard blocks for any script."""
_URL_STARTS = "/", "./", "../", "http:", "https:"
_REFERENCE = re.compile(r"&(?:#[0-9]{1,9};?|#[xX][0-9a-fA-F]{1,8};?|([A-Za-z0-9]+[;=]?))")
_STYLE_PRELUDE = re.compile(
    r"""(?isx) \s+ | /\*.*?\*/ | @(?:charset|layer)\b[^;{]*;
    | @import\s*+(?:url\(\s*+)?(?:"([^"]*)"|'([^']*)'|([^\s"')]+)\s*\))([^;{]*);?"""
)
"""One of the rules that may precede an ``@import``. Browsers ignore an ``@import`` after any other rule."""
_MODULE_TOKEN = re.compile(
    r"""(?sx) //[^\n]* | /\*.*?(?:\*/|\Z)
    | `(?:\\.|[^`\\])*+`? | "(?:\\.|[^"\\\n])*+"? | '(?:\\.|[^'\\\n])*+'?
    | (?<![^\s;}/])import\b(?:(?!\bimport\b)[\w\s{},*$]){0,2000}+
      ["']([^"'\n]{1,2000})["'](\s*(?:with|assert)\b)?"""
)
"""A static import, or a comment or string that may look like one."""


class Use(Enum):
    """What a browser does with an asset. That decides which content types it accepts."""

    SCRIPT = auto()
    MODULE = auto()
    STYLESHEET = auto()
    QUIRKS_STYLESHEET = auto()  # of a page without the doctype of HTML5, which may be in quirks mode
    OTHER = auto()


class Link(NamedTuple):
    """An asset on the page's own host."""

    request: CheckRequest
    use: Use
    is_relative: bool

    def accepts(self, response: Response) -> bool:
        """Return whether browsers accept the content type of `response` for this asset."""
        is_empty = response.status == 204 or response.header("content-length") == "0"
        if is_empty and self.use is not Use.MODULE:  # a refused module also stops those that import it
            return True
        is_strict = response.header("x-content-type-options").partition(",")[0].strip().lower() == "nosniff"
        if self.use is Use.MODULE or (self.use is Use.SCRIPT and is_strict):
            return _JAVASCRIPT.fullmatch(response.media_type) is not None
        if self.use is Use.STYLESHEET and not is_strict:
            return response.media_type in ("text/css", "")
        if self.use in (Use.STYLESHEET, Use.QUIRKS_STYLESHEET) and is_strict:
            return response.media_type == "text/css"
        return not (self.use is Use.SCRIPT and _BLOCKED_SCRIPT.fullmatch(response.media_type))


def find_links(page: CheckRequest, html: str) -> tuple[list[Link], list[str]]:
    """Return the assets in `html`, which is the response to `page`, and the host of each external asset."""
    parser = _AssetParser()
    # The parser decodes references in attributes as it does in text, and some make it raise. So does "<![".
    parser.feed(html.replace("&", "&amp;").replace("<![", "<! ["))
    links: dict[str, Link] = {}
    other_hosts = []
    for (url, base), use in parser.urls.items():
        if request := request_for(url, page, base):
            links.setdefault(request.path, Link(request, use, is_relative(url, base)))
        elif host := host_of(url, page, base):
            other_hosts.append(host)
    return list(links.values()), other_hosts


class _AssetParser(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.urls: dict[tuple[str, str], Use] = {}  # by the URL, and the base URL that applies to it
        self._base = ""
        self._open_inert: list[str] = []
        self._stylesheet = Use.QUIRKS_STYLESHEET
        self._has_content = False
        self._inline = "", ""  # the tag and the type of the open element, if its text may import assets
        self._import_map: dict[str, object] = {}
        self._maps_urls = False  # whether a key of the import map is a URL

    def handle_decl(self, decl: str) -> None:
        if decl.lower().split() == ["doctype", "html"] and not self._has_content:
            self._stylesheet = Use.STYLESHEET

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._has_content = True
        if tag in _INERT:
            self._open_inert.append(tag)
        if self._open_inert:
            return
        # The first of two equal attributes counts.
        attributes = {name: _REFERENCE.sub(_decoded, value or "").strip() for name, value in reversed(attrs)}
        kind = attributes.get("type", "").lower()
        if tag == "base" and not self._base:
            self._base = attributes.get("href", "").replace("\\", "/")
        elif tag == "link" and "disabled" not in attributes:
            self._add_link(attributes)
        elif tag == "script" and "src" in attributes:
            self._add_script(attributes, kind)
        else:
            self._inline = tag, kind

    def handle_endtag(self, tag: str) -> None:
        self._inline = "", ""
        if self._open_inert[-1:] == [tag]:
            self._open_inert.pop()

    def handle_data(self, data: str) -> None:
        self._has_content = self._has_content or not data.isspace()
        text = data.replace("&amp;", "&")
        match self._inline:
            case "style", "" | "text/css":
                for url in _style_imports(text):
                    self._add(url, self._stylesheet)
            case "script", "importmap":
                with suppress(ValueError, LookupError, TypeError, RecursionError):
                    self._add_imports(json.loads(text)["imports"] | {})
            case "script", "module":
                for specifier, has_attributes in _MODULE_TOKEN.findall(text):
                    self._add(self._module_url(specifier), Use.OTHER if has_attributes else Use.MODULE)

    def _add_imports(self, imports: dict[str, object]) -> None:
        for specifier, url in imports.items():
            self._import_map.setdefault(specifier, url)
            self._maps_urls |= specifier.startswith(_URL_STARTS)

    def _add_link(self, attributes: dict[str, str]) -> None:
        relations = attributes.get("rel", "").lower().split()
        url = attributes.get("href", "")
        if "stylesheet" in relations and "alternate" not in relations:
            is_css = attributes.get("type", "").lower() in ("", "text/css")
            self._add(url, self._stylesheet if is_css else Use.OTHER)
        elif "modulepreload" in relations:
            self._add(url, Use.MODULE if attributes.get("as", "script") == "script" else Use.OTHER)

    def _add_script(self, attributes: dict[str, str], kind: str) -> None:
        if "nomodule" in attributes:
            return
        if kind == "module":
            self._add(attributes["src"], Use.MODULE)
        elif not kind or _JAVASCRIPT.fullmatch(kind):
            self._add(attributes["src"], Use.SCRIPT)

    def _module_url(self, specifier: str) -> str:
        """Return the URL that the import map gives to `specifier`, or "" if that is unknown."""
        if specifier in self._import_map:
            url = self._import_map[specifier]
            return url if isinstance(url, str) else ""
        directories = (specifier[: slash.end()] for slash in re.finditer("/", specifier))
        mapped = max((each for each in directories if each in self._import_map), key=len, default="")
        if mapped:
            return self._module_url(mapped) + specifier.removeprefix(mapped)
        if self._maps_urls:
            return ""  # that key may be another spelling of the same URL
        return specifier if specifier.startswith(_URL_STARTS) else ""

    def _add(self, url: str, use: Use) -> None:
        url = url.replace("\\", "/").partition("#")[0]  # browsers read a backslash as a slash
        # After a character that could not be decoded, the browser's URL is unknown.
        if url and "\N{REPLACEMENT CHARACTER}" not in url and len(self.urls) < MAX_URLS:
            self.urls.setdefault((url, self._base), use)


def _decoded(reference: re.Match[str]) -> str:
    """Decode a reference in an attribute. A browser leaves ``&region=`` alone, although ``&reg`` is "®"."""
    name = reference[1]
    return unescape(reference[0]) if name is None or name in html5 else reference[0]


def _style_imports(css: str) -> Iterator[str]:
    """Yield the URLs that a stylesheet imports unconditionally."""
    position = 0
    while rule := _STYLE_PRELUDE.match(css, position):
        position = rule.end()
        *urls, conditions = rule.groups("")
        if "supports(" not in conditions.lower():
            yield from filter(None, urls)
