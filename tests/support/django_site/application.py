"""The Django site that gunicorn serves in tests. The beginning of the variable RELEASE selects a fault.

| RELEASE begins with | Fault |
|---|---|
| crashes | an import error |
| never-starts | the import never ends |
| dies-late | gunicorn is killed 3 s after the import |
| answers-500 | every page raises, while /healthz passes |
| hangs | no page responds, while /healthz passes |
| drops-posts | a POST closes its connection without a response |

With HTTPS_HOST set, the site has the usual production settings: it accepts only that host name, and it
redirects requests that did not arrive over HTTPS. While the file ``error-share`` exists, the share of pages
that it names fails.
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
    if RELEASE.startswith("answers-500"):
        return 1.0
    with suppress(FileNotFoundError, ValueError):
        return float(Path("error-share").read_text())
    return 0.0


def page(request, seconds: str = "0") -> HttpResponse:
    """Respond after `seconds`, with the host's name in a header and the release as the body."""
    request.read()
    time.sleep(3600 if RELEASE.startswith("hangs") else float(seconds))
    if RELEASE.startswith("drops-posts") and request.method == "POST":
        request.META["gunicorn.socket"].shutdown(socket.SHUT_RDWR)
    if random.SystemRandom().random() < error_share():
        raise RuntimeError("this page fails")
    return HttpResponse(RELEASE, headers={"X-Server": os.environ["HOST_NAME"]})


urlpatterns = [path("healthz", lambda _request: HttpResponse("ok")), path("", page), path("<seconds>", page)]
application = get_wsgi_application()
