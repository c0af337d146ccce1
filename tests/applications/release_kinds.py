"""A Django shop with one ordinary kind of good or bad release for each value of the variable RELEASE."""

import os
import time
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.middleware.csrf import get_token
from django.shortcuts import redirect
from django.urls import path

RELEASE = os.environ["RELEASE"]
HASH = "new" if RELEASE == "renamed-files" else "old"
STYLES = [f"/static/{number}.{HASH}.css" for number in range(4)]
SCRIPT = f"/static/site.{HASH}.js"
FORGOTTEN = '<script async src="/old/counter.js"></script>' if Path("forgotten-script").exists() else ""
REDIRECTS = {
    "redirect": "/en/",
    "login": "/login?next=/",
    "other-host": "http://login.invalid/",
    "other-backend": "/blog/",
}
DELAYS = {"cold-caches": 0.05, "slow-pages": 0.3}

settings.configure(
    ALLOWED_HOSTS=["localhost"] if RELEASE == "wrong-hosts" else ["localhost", "shop.example.com"],
    SECRET_KEY="protects nothing",
    SECURE_SSL_REDIRECT=RELEASE in ("redirect-loop", "https-only"),
    SECURE_PROXY_SSL_HEADER=None if RELEASE == "redirect-loop" else ("HTTP_X_FORWARDED_PROTO", "https"),
    ROOT_URLCONF=__name__,
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
)


def page(request):
    if request.path == "/" and RELEASE in REDIRECTS:
        return redirect(REDIRECTS[RELEASE])
    if RELEASE == "lost-sessions" and request.COOKIES:
        return HttpResponse(status=401)
    if RELEASE == "empty-pages":
        return HttpResponse()
    time.sleep(DELAYS.get(RELEASE, 0))
    styles = "".join(f'<link rel="stylesheet" href="{each}">' for each in STYLES)
    return HttpResponse(
        f'{styles}<script src="{SCRIPT}"></script>{FORGOTTEN}<input value="{get_token(request)}">'
    )


def basket(_request):
    if RELEASE == "crashing-workers":
        os._exit(1)
    return HttpResponse(status=403 if RELEASE == "rejected-posts" else 200)


urlpatterns = [path("", page), path("en/", page), path("login", page), path("basket", basket)]
django = get_wsgi_application()


def files():
    if RELEASE == "missing-files" or Path(f"deleted-{RELEASE}").exists():
        return []
    return STYLES if RELEASE == "missing-script" else [*STYLES, SCRIPT]


def application(environ, start_response):
    """Serve the files and the health check before Django validates the request, as a middleware does."""

    def start(status, headers):
        return start_response(status, [*headers, ("X-Release", RELEASE)])

    if environ["PATH_INFO"] in ("/healthz", *files()):
        start("200 OK", [])
        return [b"/* */"]
    if RELEASE == "external-login" and "HTTP_COOKIE" not in environ:
        start("302 Found", [("Location", f"/auth/?next={environ['PATH_INFO']}")])
        return []
    return django(environ | {"wsgi.url_scheme": "http"}, start)  # gunicorn trusts any client on loopback
