"""A Django shop whose static files have other hashed names in each release. As a script, it collects them.

The file `release` has the release's name. Some names stand for a fault.
"""

import socket
import time
from pathlib import Path

from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, JsonResponse
from django.template import RequestContext, Template
from django.urls import path

RELEASE = Path("release").read_text()
WARM_AT = time.monotonic() + (15 if RELEASE == "warm-up" else 0)
PAGE = """{% load static %}<!DOCTYPE html><link rel="icon" href="data:,">
<link rel="stylesheet" href="{% static 'site.css' %}"><script src="{% static 'site.js' %}"></script>
<form method="post" action="/basket">{% csrf_token %}<button>Buy</button></form>"""
GALLERY = """{% load static %}<!DOCTYPE html><link rel="icon" href="data:,">
<link rel="stylesheet" href="{% static 'gallery.css' %}"><h1>Gallery</h1><iframe src="/"></iframe>
<script>function showMore() { return import("{% static 'lazy.js' %}") }</script>"""
ASSETS = {
    "site.css": "",
    "site.js": "",
    "gallery.css": "@font-face { font-family: shop; src: url(shop.woff2) } h1 { font-family: shop }",
    "shop.woff2": "",  # a browser finds out only after the download that this is not a font
    "lazy.js": "",
}

settings.configure(
    ALLOWED_HOSTS=["localhost"] if RELEASE == "wrong-hosts" else ["localhost", "shop.example.com"],
    SECRET_KEY="protects nothing",
    SECURE_SSL_REDIRECT=True,
    SECURE_PROXY_SSL_HEADER=None if RELEASE == "redirect-loop" else ("HTTP_X_FORWARDED_PROTO", "https"),
    CSRF_TRUSTED_ORIGINS=["http://shop.example.com"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.staticfiles"],
    MIDDLEWARE=[
        *(["django.middleware.security.SecurityMiddleware"] if RELEASE == "redirect-loop" else []),
        "whitenoise.middleware.WhiteNoiseMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
    TIME_ZONE=None,
    STATIC_URL="/static/",
    STATIC_ROOT="/app/staticfiles",
    STATICFILES_DIRS=["/app/assets"],
    STORAGES={"staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.ManifestStaticFilesStorage"}},
)


def respond(body, *, fails):
    return HttpResponse(body, status=500 if fails else 200)


def page(request):
    fails = RELEASE == "bad-page" or time.monotonic() < WARM_AT
    return respond(Template(PAGE).render(RequestContext(request)), fails=fails)


def basket(request):
    time.sleep(int(request.POST.get("seconds", 0)))
    return respond("thank you", fails=RELEASE == "bad-basket")


def gallery(request):
    return HttpResponse(Template(GALLERY).render(RequestContext(request)))


def stock(_request):
    return JsonResponse({"apples": 3}, headers={"Cache-Control": "public, max-age=600"})


def chat(request):
    from simple_websocket import Server  # imported late, so that the shop starts sooner

    websocket = Server.accept(request.META)
    while message := websocket.receive():
        websocket.send(message)


urlpatterns = [
    path("", page),
    path("chat", chat),
    path("basket", basket),
    path("gallery", gallery),
    path("stock.json", stock),
]
django = get_wsgi_application()


def application(environ, start_response):
    origin = [("X-Release", RELEASE), ("X-Container", socket.gethostname())]
    return django(environ, lambda status, headers: start_response(status, [*headers, *origin]))


if __name__ == "__main__":
    Path("assets").mkdir()
    for name, text in ASSETS.items():
        Path("assets", name).write_text(f"/* {RELEASE} */{text}")
    call_command("collectstatic", interactive=False)
