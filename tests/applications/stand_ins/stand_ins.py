"""Small applications that work in a browser. Each has one trait of a real application. `server` runs them."""

import asyncio
import os
import time
from functools import cache
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qs
from uuid import uuid4

PUBLIC_NAME = "shop.example.com"
BUILD = os.getpid()
"""Changes with each deploy, like the hash in a file's name."""
TYPES = {".css": "text/css", ".js": "text/javascript"}


class Request(NamedTuple):
    path: str
    query: str
    headers: dict[str, str]

    @property
    def host(self):
        return self.headers.get("host", "")

    @property
    def is_from_haproxy(self):
        return "x-forwarded-for" in self.headers


class Response(NamedTuple):
    status: int
    headers: tuple[str, ...] = ()
    body: str = ""


def page(html, doctype="<!doctype html>"):
    return Response(200, ("Content-Type: text/html",), f"{doctype}<title>Shop</title>{html}")


def links(prefix="/static", version=""):
    name = f"{prefix}/site{version}"
    return f'<link rel="stylesheet" href="{name}.css"><script src="{name}.js"></script>'


def file(content_type):
    return Response(200, (f"Content-Type: {content_type}",), "/* */")


def redirect(location, *headers):
    return Response(302, (f"Location: {location}", *headers))


def shop(request, html=None, home="/"):
    """Serve a page at `home`, and any file in the directory ``static`` below it."""
    if request.path == home:
        return page(html or links(f"{home}static"))
    content_type = TYPES.get(Path(request.path).suffix)
    if content_type and request.path.startswith(f"{home}static/"):
        return file(content_type)
    return Response(404)


async def plain(request):
    return shop(request)


async def other_backend(request):
    """Serves what `web` leaves to another backend: the static files, and a login."""
    return page("") if request.path == "/auth/" else shop(request)


# --- Hosts


async def canonical_host(request):
    """Like WordPress, redirects a Host that has the default port."""
    if request.host.endswith(":80"):
        return redirect(f"http://{request.host.removesuffix(':80')}{request.path}")
    return shop(request)


async def login_needs_host(request):
    """Like Django with ``contrib.sites``, whose login page looks up the Host."""
    if request.path == "/":
        return redirect("/login/")
    return shop(request, home="/login/") if request.host == PUBLIC_NAME else Response(500)


async def allowed_hosts(request):
    """Like Django's ``ALLOWED_HOSTS``."""
    return shop(request) if request.host.endswith(".example.com") else Response(400)


async def public_links(request):
    """Like WordPress, links its files with the site's public name."""
    return shop(request, links(f"http://{PUBLIC_NAME}/static"))


async def files_need_host(request):
    """Serves each tenant's files, by the Host."""
    return shop(request) if request.path == "/" or request.host == "tenant.internal" else Response(404)


async def https_only(request):
    """Like Django's ``SECURE_SSL_REDIRECT``."""
    is_secure = request.headers.get("x-forwarded-proto") == "https"
    return shop(request) if is_secure else redirect(f"https://{request.host}{request.path}")


async def trusts_only_haproxy(request):
    """Like uvicorn, whose ``--forwarded-allow-ips`` has only the load balancers."""
    return await https_only(request) if request.is_from_haproxy else redirect(f"https://{request.host}/")


# --- Paths


async def below_prefix(request):
    return redirect("/shop/") if request.path == "/" else shop(request, home="/shop/")


def _with_home(home):
    async def stand_in(request):
        return home if request.path == "/" else shop(request, home="/shop/")

    return stand_in


# Like an API or an application below a path, these have no page at the root.
home_is_missing = _with_home(Response(404))
home_needs_password = _with_home(Response(401, ('WWW-Authenticate: Basic realm="shop"',)))
home_redirects = _with_home(redirect("https://www.example.org/"))
home_always_fails = _with_home(Response(500))


async def home_starts_late(request):
    """Builds its home page for 2 s after the first request for it, while its other pages already work."""
    if request.path != "/":
        return shop(request, home="/shop/")
    return page("") if time.monotonic() > _home_is_built_at() else Response(503)


@cache
def _home_is_built_at():
    return time.monotonic() + 2


async def links_with_prefix(request):
    """Like Gitea, whose ``ROOT_URL`` has the prefix that HAProxy strips."""
    return shop(request, links("/api/static"))


async def language_with_prefix(request):
    """Redirects each path without a language, and knows the prefix that HAProxy strips."""
    if not request.path.startswith("/en/"):
        return redirect(f"/api/en{request.path}")
    return shop(request, links("/api/en/static"), home="/en/")


async def without_files(request):
    """Like Django, whose hashed files another backend serves."""
    return page(links(version=BUILD)) if request.path == "/" else Response(404)


async def with_one_own_script(request):
    """Like `without_files`, with the script that Django generates for translations."""
    if request.path == "/jsi18n/":
        return file("text/javascript")
    return (
        page(f'{links(version=BUILD)}<script src="/jsi18n/"></script>')
        if request.path == "/"
        else Response(404)
    )


async def external_login(request):
    """Redirects every path to a login that another backend serves."""
    return redirect(f"/auth/?next={request.path}")


async def session_steps(request):
    """A new visitor passes two steps, each of which writes to the session and returns."""
    cookie = next((each for each in request.headers.get("cookie", "").split("; ") if "sid=" in each), None)
    cookie = cookie or f"sid={uuid4().hex}"
    session = Path("..", cookie)  # all hosts share the sessions
    session.mkdir(exist_ok=True)  # noqa: ASYNC240
    steps = "language", "currency"
    if request.path[1:] in steps:
        (session / request.path[1:]).touch()
        return redirect("/", f"Set-Cookie: {cookie}")
    for step in steps:
        if not (session / step).exists():
            return redirect(f"/{step}", f"Set-Cookie: {cookie}")
    return shop(request)


# --- Files


async def forgotten_script(request):
    """Has always linked a script that does not exist, and that the page does not need."""
    return shop(request, f"{links()}<script async src=/old/counter.js?time={time.time()}></script>")


async def single_page(request):
    """Answers every unknown path with its page, also a stylesheet that has never existed."""
    found = shop(request)
    is_file = request.path != "/" and found.status == 200
    return found if is_file else page(f"{links()}<link rel=stylesheet href=/theme.css>")


async def untyped_module(request):
    """Does not know the suffix of its module, so a line of the backend sets the type."""
    if request.path == "/app.mjs":
        return file("application/octet-stream")
    return shop(request, '<script type="module" src="/app.mjs"></script>')


async def quirks_mode(request):
    """Has no doctype, so browsers accept its stylesheet of any type."""
    return page(links(), doctype="") if request.path == "/" else file("text/plain")


async def entity_in_query(request):
    if request.path == "/settings.js":
        return file("text/javascript") if "region" in parse_qs(request.query) else Response(400)
    return shop(request, '<script src="/settings.js?v=2&region=eu"></script>')


async def unused_imports(request):
    """Names missing files only where a browser ignores them."""
    style = "<style>/* @import '/a.css'; */ @import '/static/site.css'; p {} @import '/b.css';</style>"
    module = "<script type=module>// import '/a.js'\nimport '/static/site.js';`\nimport '/b.js'`</script>"
    return shop(request, style + module)


async def protected_files(request):
    """Serves its files only with the header that HAProxy adds."""
    return shop(request) if request.path == "/" or request.is_from_haproxy else Response(403)


# --- Speed


async def slow_with_prefix(request):
    """Like `links_with_prefix`, with a home page that takes 4 s."""
    if request.path == "/":
        await asyncio.sleep(4)
    return await links_with_prefix(request)


WORKERS = asyncio.Semaphore(4)
IS_COLD = Path("../is-running").exists()
"""The hosts that the site starts with stand for servers that have long been warm."""
first_request_time = cache(time.monotonic)


async def _work(slowdown):
    async with WORKERS:
        age = time.monotonic() - first_request_time()
        await asyncio.sleep(0.1 * slowdown(age) if IS_COLD else 0.1)
    return Response(200)


async def warms_up(request):
    """Starts 15 times slower, and reaches its speed within 10 s of traffic, as with a JIT compiler."""
    if request.path != "/work":
        return shop(request)
    return await _work(lambda age: max(1, 15 - 1.4 * age))


async def fills_its_cache(request):
    """Is 8 times slower for its first 10 s of traffic."""
    if request.path != "/work":
        return shop(request)
    return await _work(lambda age: 8 if age < 10 else 1)
