"""The drill's WSGI application: the tests' Django site, with the mistake that MISTAKE names."""

import os

from django.conf import settings

from tests.applications.django_site.application import application as site

MISTAKE = os.environ.get("MISTAKE")
if "ALLOWED_HOST" in os.environ:
    settings.ALLOWED_HOSTS = [os.environ["ALLOWED_HOST"]]


def application(environ, start_response):
    if environ["PATH_INFO"] == "/healthz" or not MISTAKE:
        return site(environ, start_response)
    start_response("200 OK", [("Link", "x" * 20_000)] if MISTAKE == "large header" else [])
    return [bytes(20_000)]
