"""Measures what a shared cache in front of the site can store."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from getpass import getuser
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.scorecard.figures import Count, Figures
from tests.e2e.containers.engine import Address
from tests.e2e.containers.readme_site import Shop
from tests.e2e.containers.visitors import Visitor
from tests.support.isolation import free_port_on
from tests.support.waiting import accepts_connections, eventually

REQUESTS_PER_PATH = 20
APPLICATION_PORT = 8000
LOOPBACK = "127.0.0.1"
NGINX_CONF = """daemon off; master_process off; user {user}; pid nginx.pid; events {{}}
http {{
    access_log off;
    proxy_cache_path cache keys_zone=site:1m;
    client_body_temp_path tmp; proxy_temp_path tmp;
    fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    server {{
        listen {listen[0]}:{listen[1]};
        location / {{
            proxy_pass http://{site[0]}:{site[1]};
            proxy_set_header Host $host;
            proxy_cache site;
            add_header X-Cache $upstream_cache_status;
        }}
    }}
}}
"""


def shared_cache(shop: Shop) -> Figures:
    """Request the static files and a JSON document through nginx, with and without a page's cookies."""
    application = (shop.site.containers("web")[0].address, APPLICATION_PORT)
    site = shop.site.address()
    paths = [*Visitor(application).request("/").links, "/stock.json"]
    changed = [path for path in paths if _cache_headers(site, path) != _cache_headers(application, path)]
    responses = []
    with _nginx(site) as cache:
        for number in range(REQUESTS_PER_PATH):
            visitor = Visitor(cache)
            if number % 2 == 0:
                visitor.request("/")  # which sets the cookies
            responses += map(visitor.request, paths)
    repeats = responses[len(paths) :]
    return Figures(
        failed_requests=Count(sum(each.status != 200 for each in responses), len(responses)),
        stall=max(each.seconds for each in responses),
        cache_misses=Count(sum(each.headers["X-Cache"] != "HIT" for each in repeats), len(repeats)),
        changed_responses=Count(len(changed), len(paths)),
    )


def _cache_headers(address: Address, path: str) -> list[list[str] | None]:
    headers = Visitor(address).request(path).headers
    return [headers.get_all("Set-Cookie"), headers.get_all("Cache-Control")]


@contextmanager
def _nginx(site: Address) -> Iterator[Address]:
    listen = (LOOPBACK, free_port_on(LOOPBACK))
    with TemporaryDirectory() as folder:
        Path(folder, "nginx.conf").write_text(NGINX_CONF.format(user=getuser(), listen=listen, site=site))
        with subprocess.Popen(["nginx", "-p", folder, "-e", "nginx.log", "-c", "nginx.conf"]) as nginx:
            try:
                eventually(lambda: accepts_connections(*listen), what="nginx listens")
                yield listen
            finally:
                nginx.terminate()
