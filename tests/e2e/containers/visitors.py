"""Visitors of the Django shop. Each keeps its cookies, loads a page's files in parallel, and posts a form."""

import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from http.cookies import SimpleCookie
from random import Random
from threading import Event, Thread
from typing import NamedTuple

from tests.support.waiting import eventually

MAX_PAGES = 5000
TIMEOUT = 60


class Response(NamedTuple):
    status: int | str  # or the error
    body: str = ""
    release: str = ""
    container: str = ""


class Visit(NamedTuple):
    page: Response
    files: list[Response]
    basket: Response | None

    @property
    def is_broken(self) -> bool:
        return any(file.status != 200 for file in self.files)


class Visitor:
    """With `tls`, the visitor follows a redirect to port 443. A CDN fetches the files without cookies."""

    def __init__(self, address, host="localhost", *, tls=None, uses_cdn=False):
        self.address, self.host, self.tls, self.uses_cdn = address, host, tls, uses_cdn
        self.cookies = {}
        self.visits = []
        self.is_secure = False

    def request(self, path, form=None, *, has_cookies=True) -> Response:
        headers = {"Host": self.host, "Origin": f"http://{self.host}"}
        if has_cookies:
            headers["Cookie"] = "; ".join(f"{name}={value}" for name, value in self.cookies.copy().items())
        if form:
            headers["Content-Type"] = "application/x-www-form-urlencoded"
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
            return Response(repr(error))
        finally:
            connection.close()
        if reply.getheader("Location", "").startswith("https:") and not is_secure:
            self.is_secure = True
            return self.request(path, form)
        for header in reply.headers.get_all("Set-Cookie", ()) if has_cookies else ():
            self.cookies |= {name: cookie.value for name, cookie in SimpleCookie(header).items()}
        return Response(reply.status, body, reply.getheader("X-Release"), reply.getheader("X-Container"))

    def browse(self, stop: Event, rng: Random) -> None:
        with ThreadPoolExecutor() as pool:
            while not stop.wait(rng.uniform(0.3, 0.9)) and len(self.visits) < MAX_PAGES:
                page = self.request("/")
                links = re.findall(r'"(/static/.*?)"', page.body)
                files = list(pool.map(lambda link: self.request(link, has_cookies=not self.uses_cdn), links))
                token = re.search(r'value="(\w+)"', page.body)
                basket = token and self.request("/basket", f"csrfmiddlewaretoken={token[1]}")
                self.visits.append(Visit(page, files, basket))


class Visitors:
    """The same visitors browse from before a ``with`` block until after it. No new visitor arrives."""

    def __init__(self, *arguments, count=6, **options):
        self.all = [Visitor(*arguments, **options) for _ in range(count)]
        self._stop = Event()
        self._threads = [
            Thread(target=visitor.browse, args=(self._stop, Random(seed)), daemon=True)
            for seed, visitor in enumerate(self.all)
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        self.wait_for_pages(4)
        return self

    def __exit__(self, *_):
        try:
            self.wait_for_pages(2)
        finally:
            self._stop.set()
        for thread in self._threads:
            thread.join()

    def wait_for_pages(self, count):
        wanted = {each: len(each.visits) + count for each in self.all}
        eventually(lambda: all(len(each.visits) >= wanted[each] for each in self.all), 120, "more pages")

    @property
    def visits(self):
        return [visit for each in self.all for visit in each.visits]

    @property
    def releases(self):
        """The releases that have served a page or a basket."""
        return {each.release for visit in self.visits for each in (visit.page, visit.basket) if each}

    @property
    def latest_releases(self):
        return {each.visits[-1].page.release for each in self.all}

    @property
    def broken_pages(self):
        return sum(visit.is_broken for visit in self.visits)

    @property
    def failures(self):
        """The failed requests, except for missing files of a visitor's last page from a container."""
        found = Counter()
        for visitor in self.all:
            last_visits = {visit.page.container: visit for visit in visitor.visits}
            for visit in visitor.visits:
                has_moved = visit is last_visits[visit.page.container]
                files = [file for file in visit.files if file.status != 404 or not has_moved]
                requests = [("page", visit.page), ("basket", visit.basket), *(("file", f) for f in files)]
                found.update(
                    f"{kind} {each.status}" for kind, each in requests if each and each.status != 200
                )
        return found

    def __repr__(self):
        return f"{self.broken_pages} of {len(self.visits)} pages broken, failures: {dict(self.failures)}"
