"""A visitor for `tests.support.load`, who follows redirects with cookies, and then loads the page's files."""

import re
from html import unescape
from urllib.parse import urljoin, urlsplit

from tests.support.load import Http, LostError

MAX_REDIRECTS = 20
LINK = re.compile(rb"""<(?:script[^>]* src|link[^>]*stylesheet[^>]* href)=["']([^"']+)""")
"""Finds only quoted links, so a stand-in can link a file that its visitors do not miss."""


class _Request(Http):
    def __init__(self, url, cookies, headers, **options):
        parts = urlsplit(url)
        path = f"{parts.path}?{parts.query}".removesuffix("?")
        super().__init__(path=path, host=parts.netloc, **options)
        self._jar, self._headers = cookies, headers

    def cookie_jar(self, _load):
        return self._jar

    def more_headers(self):
        return list(self._headers)


class Visit:
    """Loads `url` from the load balancer. `options` are those of `Http`."""

    def __init__(self, url, headers=(), **options):
        self._url, self._headers, self._options = url, headers, options

    async def __call__(self, load, exchange):
        cookies = dict(jar := load.next_users_cookies())
        url = await self._get(self._url, cookies, load, exchange)
        jar.update(cookies)
        for link in LINK.findall(exchange.body):
            link = re.sub(r"&#?\w+;", lambda entity: unescape(entity[0]), link.decode())
            await self._get(urljoin(url, link), cookies, load, exchange)

    async def _get(self, url, cookies, load, exchange):
        """Return the URL at which the redirects have ended."""
        for _ in range(MAX_REDIRECTS):
            exchange.body, exchange.location = b"", ""
            try:
                await _Request(url, cookies, self._headers, **self._options)(load, exchange)
            except LostError as error:
                if not exchange.location:
                    raise LostError(f"{error} for {urlsplit(url).path}") from None
                url = urljoin(url, exchange.location)
            else:
                return url
        raise LostError("a redirect loop")
