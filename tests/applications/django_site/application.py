"""The Django site that gunicorn serves in tests. The beginning of the variable RELEASE selects a fault.

| RELEASE begins with | Fault |
|---|---|
| crashes | an import error |
| never-starts | the import never ends |
| dies-late | gunicorn is killed 3 s after the import |
| answers-500 | every page raises, while /healthz passes |
| fails-fast | the same, without the delay that the path asks for |
| hangs | no page responds, while /healthz passes |
| drops-posts | a POST closes its connection without a response |
| drops-all | every page closes its connection without a response |
| truncates | every page closes its connection in the middle of the body |
| is-slow | every page takes 2 s |
| answers-404 | no page is found |

While the file ``fault`` exists, it selects the pages' fault instead of RELEASE, and the time of each request
is appended to ``fault.log``. /broken always raises. With DATABASE set to the socket of a Redis server, the
pages and /healthz need that server.

With HTTPS_HOST set, the site has the usual production settings: it accepts only that host name, and it
redirects requests that did not arrive over HTTPS. While the file ``error-share`` exists, the share of pages
that it names fails. With HAS_SCRIPT set, a page links a script that only its own release has.
"""

import os
import random
import signal
import socket
import threading
import time
from contextlib import suppress
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

RELEASE = os.environ["RELEASE"]
HTTPS_HOST = os.environ.get("HTTPS_HOST")
DATABASE = os.environ.get("DATABASE")

# gunicorn has opened its port by now, long before the site can respond.
time.sleep(float(os.environ.get("IMPORT_SECONDS", "0")))
if RELEASE.startswith("crashes"):
    raise ImportError("this release cannot start")
if RELEASE.startswith("never-starts"):
    time.sleep(3600)
if RELEASE.startswith("dies-late"):
    threading.Timer(3, os.killpg, (0, signal.SIGKILL)).start()

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="protects nothing",
    ALLOWED_HOSTS=[HTTPS_HOST or "*"],
    SECURE_SSL_REDIRECT=bool(HTTPS_HOST),
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"],
)


def error_share() -> float:
    with suppress(FileNotFoundError, ValueError):
        return float(Path("error-share").read_text())
    return 0.0


def current_fault() -> str:
    try:
        fault = Path("fault").read_text()
    except FileNotFoundError:
        return RELEASE
    with Path("fault.log").open("a") as log:
        log.write(f"{time.time()}\n")
    return fault


def query_database() -> None:
    if DATABASE is None:
        return
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(DATABASE)
        connection.sendall(b"INCR visits\r\n")
        if not connection.recv(64).startswith(b":"):
            raise ConnectionError("the database has not run the query")


def page(request, seconds: str = "0") -> HttpResponse:
    """Respond after `seconds`, with the host's name in a header and the release as the body."""
    request.read()
    query_database()
    fault, connection = current_fault(), request.META["gunicorn.socket"]
    if fault.startswith("fails-fast"):
        raise RuntimeError("this page fails before it does any work")
    time.sleep(2 if fault.startswith("is-slow") else float(seconds))
    if fault.startswith("answers-404"):
        return HttpResponse(status=404)
    if fault.startswith("hangs"):
        connection.recv(1)  # returns when the load balancer gives up
    if fault.startswith("truncates"):
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 40000\r\n\r\n" + b"x" * 20_000)
    is_dropped_post = fault.startswith("drops-posts") and request.method == "POST"
    if is_dropped_post or fault.startswith(("hangs", "truncates", "drops-all")):
        connection.shutdown(socket.SHUT_RDWR)
    if fault.startswith("answers-500") or random.SystemRandom().random() < error_share():
        raise RuntimeError("this page fails")
    body = f'<script src="/static/{RELEASE}.js"></script>' if "HAS_SCRIPT" in os.environ else RELEASE
    return HttpResponse(body, headers={"X-Server": os.environ["HOST_NAME"]})


def script(_request) -> HttpResponse:
    return HttpResponse(headers={"X-Server": os.environ["HOST_NAME"]})


def health(_request) -> HttpResponse:
    query_database()
    return HttpResponse("ok")


def broken(_request) -> HttpResponse:
    raise RuntimeError("this page fails on every host")


urlpatterns = [
    path("healthz", health),
    path("broken", broken),
    path(f"static/{RELEASE}.js", script),
    path("", page),
    path("<seconds>", page),
]
application = get_wsgi_application()
