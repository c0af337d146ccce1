"""A variant of `urlopen` for tests that poll a URL."""

import urllib.request
from http.client import HTTPResponse
from urllib.error import HTTPError


def urlopen(request: str | urllib.request.Request, timeout: float) -> HTTPResponse:
    """Open a URL, and close the connection if the response is an HTTP error.

    Otherwise Python 3.14 emits a ResourceWarning later, during an unrelated test.
    """
    try:
        return urllib.request.urlopen(request, timeout=timeout)
    except HTTPError as error:
        error.close()
        raise
