"""Visitors of the Django shop, who behave like browsers with an empty cache.

A visit loads a page and its files, and then posts the page's form. The stylesheet is requested at once. The
script is requested later, as with a slow connection or a lazy import.
"""

import math
import re
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException, HTTPMessage
from http.cookies import SimpleCookie
from pathlib import PurePath
from random import Random
from threading import Event
from typing import NamedTuple

from tests.support.waiting import eventually

MAX_PAGES = 5000
TIMEOUT = 60
READING_SECONDS = (0.3, 2.0)
MAX_FILE_DELAY = 2.0
MAX_TAB_DELAY = 1.0
ACCEPT = {
    "": "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8",
    ".css": "text/css,*/*;q=0.1",
    ".js": "*/*",
    ".json": "application/json, text/plain, */*",
}
"""The Accept header for each suffix of a path."""


class Response(NamedTuple):
    status: int | str  # or the error
    started: float  # by `time.monotonic`
    seconds: float
    headers: HTTPMessage
    body: str = ""

    @property
    def release(self) -> str:
        return self.headers.get("X-Release", "")

    @property
    def container(self) -> str:
        return self.headers.get("X-Container", "")

    @property
    def links(self) -> list[str]:
        return re.findall(r'"(/static/.*?)"', self.body)


class Visit(NamedTuple):
    page: Response
    files: list[Response]
    basket: Response | None = None

    @property
    def is_broken(self) -> bool:
        return any(file.status != 200 for file in self.files)

    @property
    def responses(self) -> list[Response]:
        return [each for each in (self.page, *self.files, self.basket) if each]

    @property
    def failures(self) -> list[str]:
        """The failed requests. A file that is not found counts only as a broken page."""
        files = [("file", file) for file in self.files if file.status != 404]
        requests = [("page", self.page), *files, ("basket", self.basket)]
        return [f"{kind} {each.status}" for kind, each in requests if each and each.status != 200]


class CookieJar:
    """The cookies of one host. `http.cookiejar` rounds to seconds, so it drops a short cookie too early."""

    def __init__(self) -> None:
        self._cookies: dict[str, tuple[str, float]] = {}

    def store(self, headers: Iterable[str], now: float) -> None:
        for header in headers:
            for name, cookie in SimpleCookie(header).items():
                self._cookies[name] = cookie.value, now + float(cookie["max-age"] or math.inf)

    def header(self, now: float) -> str:
        cookies = self._cookies.copy()  # another tab may store a cookie meanwhile
        return "; ".join(f"{name}={value}" for name, (value, expiry) in cookies.items() if now < expiry)


class Visitor:
    """With `tls`, the visitor follows a redirect to port 443. A CDN fetches the files without cookies."""

    def __init__(
        self,
        address,
        host="localhost",
        *,
        tls=None,
        uses_cdn=False,
        has_second_tab=False,
        post_seconds=0,
        upload_bytes=0,
    ):
        self.address, self.host, self.tls = address, host, tls
        self.uses_cdn, self.has_second_tab = uses_cdn, has_second_tab
        self.form = f"seconds={post_seconds}&upload={'x' * upload_bytes}"
        self.cookies = CookieJar()
        self.visits = []
        self.is_secure = False

    def request(self, path, form=None, *, has_cookies=True) -> Response:
        started = time.monotonic()
        headers = {"Host": self.host, "Accept": ACCEPT[PurePath(path).suffix]}
        if has_cookies and (cookies := self.cookies.header(started)):
            headers["Cookie"] = cookies
        if form:
            headers |= {"Content-Type": "application/x-www-form-urlencoded", "Origin": f"http://{self.host}"}
        is_secure = self.is_secure
        connection = HTTPConnection(self.address[0], 443 if is_secure else self.address[1], TIMEOUT)
        try:
            connection.connect()
            if is_secure:
                connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=self.host)
            connection.request("POST" if form else "GET", path, form, headers)
            reply = connection.getresponse()
            body = reply.read().decode()
        except (OSError, HTTPException) as error:
            return Response(repr(error), started, time.monotonic() - started, HTTPMessage())
        finally:
            connection.close()
        if reply.getheader("Location", "").startswith("https:") and not is_secure:
            self.is_secure = True
            return self.request(path, form)
        if has_cookies:
            self.cookies.store(reply.headers.get_all("Set-Cookie", ()), time.monotonic())
        return Response(reply.status, started, time.monotonic() - started, reply.headers, body)

    def load_page(self, file_delay: float = 0, tab_delay: float = 0) -> Visit:
        """Request the page after `tab_delay` seconds, and its script `file_delay` seconds after the page."""
        time.sleep(tab_delay)
        page = self.request("/")

        def load_file(link: str) -> Response:
            if link.endswith(".js"):
                time.sleep(file_delay)
            return self.request(link, has_cookies=not self.uses_cdn)

        with ThreadPoolExecutor() as pool:
            return Visit(page, list(pool.map(load_file, page.links)))

    def buy(self, visit: Visit) -> None:
        """Post the form of a loaded page, and record the visit."""
        token = re.search(r'value="(\w+)"', visit.page.body)
        basket = token and self.request("/basket", f"csrfmiddlewaretoken={token[1]}&{self.form}")
        self.visits.append(visit._replace(basket=basket))

    def browse(self, stop: Event, rng: Random) -> None:
        with ThreadPoolExecutor() as pool:
            while not stop.wait(rng.uniform(*READING_SECONDS)) and len(self.visits) < MAX_PAGES:
                first_tab = pool.submit(self.load_page, rng.uniform(0, MAX_FILE_DELAY))
                if self.has_second_tab:
                    second_tab = self.load_page(rng.uniform(0, MAX_FILE_DELAY), rng.uniform(0, MAX_TAB_DELAY))
                    self.visits.append(second_tab)
                self.buy(first_tab.result())


class Visitors:
    """The same visitors browse from before a ``with`` block until after it. No new visitor arrives."""

    def __init__(self, *arguments, count=18, **options):
        self.all = [Visitor(*arguments, **options) for _ in range(count)]
        self._stop = Event()
        self._browsing = []

    def __enter__(self):
        self.click()
        pool = ThreadPoolExecutor(len(self.all))
        self._browsing = [pool.submit(each.browse, self._stop, Random(n)) for n, each in enumerate(self.all)]
        pool.shutdown(wait=False)
        return self

    def __exit__(self, *_):
        self._stop.set()
        for browsing in self._browsing:
            browsing.result()
        self.click()

    def click(self):
        """Let all visitors make one visit at the same time, in one tab and without delays."""
        with ThreadPoolExecutor(len(self.all)) as pool:
            list(pool.map(lambda each: each.buy(each.load_page()), self.all))

    def wait_for_pages(self, count):
        wanted = {each: len(each.visits) + count for each in self.all}
        eventually(lambda: all(len(each.visits) >= wanted[each] for each in self.all), 120, "more pages")

    @property
    def visits(self):
        return [visit for each in self.all for visit in each.visits]

    @property
    def responses(self):
        return [response for visit in self.visits for response in visit.responses]

    @property
    def releases(self):
        """The releases that have served a request."""
        return {each.release for each in self.responses}

    @property
    def latest_releases(self):
        return {each.visits[-1].page.release for each in self.all}

    @property
    def broken_pages(self):
        return sum(visit.is_broken for visit in self.visits)

    @property
    def failures(self):
        return Counter(failure for visit in self.visits for failure in visit.failures)

    def __repr__(self):
        return f"{self.broken_pages} of {len(self.visits)} pages broken, failures: {dict(self.failures)}"
