"""`urlopen` for tests that ask until an answer is good."""

import urllib.request
from http.client import HTTPResponse
from urllib.error import HTTPError


def urlopen(request: str | urllib.request.Request, timeout: float) -> HTTPResponse:
    """Open a URL. An error's connection is closed: Python 3.14 warns of it later, in any other test."""
    try:
        return urllib.request.urlopen(request, timeout=timeout)
    except HTTPError as error:
        error.close()
        raise
