"""The WSGI application that gunicorn serves. The variable RELEASE selects how it behaves.

gunicorn opens its port before a worker imports this module, so the port is open long before the application
can respond. A release that is not named below is healthy.
"""

import os
import time
from collections.abc import Callable, Iterable
from typing import Any

RELEASE = os.environ["RELEASE"]

time.sleep(float(os.environ["IMPORT_SECONDS"]))
if RELEASE == "crashes":
    raise ImportError("this release cannot start")
if RELEASE == "hangs":
    time.sleep(3600)


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    """Respond with the host's name, after as many seconds as the query string says."""
    environ["wsgi.input"].read()
    time.sleep(float(environ["QUERY_STRING"] or 0))
    fails = RELEASE == "answers-500" and environ["PATH_INFO"] != "/health"
    body = os.environ["HOST_NAME"].encode()
    start_response("500 Internal Server Error" if fails else "200 OK", [("Content-Length", str(len(body)))])
    return [body]
