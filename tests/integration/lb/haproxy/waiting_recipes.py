"""What operators add to a site, and seeded combinations of it, for `test_waiting_equality`."""

import random
import re
import textwrap
import tomllib
from pathlib import Path
from typing import NamedTuple

from lb.haproxy.render.routes import parse_routes

DOCS = Path(__file__).parents[4] / "docs"


class Recipe(NamedTuple):
    """Lines by section, in which DIR is a directory with pages and certificates.

    Attributes:
        settings: keys of ``[lb.haproxy]``, which need a generated file.
        backend_settings: keys of ``[lb.backend.web]``, which need a generated file.
        frontend: needs a user-managed file, as do `bind` and `sections`.
        curl: options for each request.
        subject: two recipes with the same subject cannot be combined.
        is_alone: the recipe would hide others, because it turns the listener off or may reject every request.
    """

    backend: tuple[str, ...] = ()
    defaults: tuple[str, ...] = ()
    process: tuple[str, ...] = ()
    frontend: tuple[str, ...] = ()
    bind: tuple[str, ...] = ()
    sections: tuple[str, ...] = ()
    settings: tuple[tuple[str, object], ...] = ()
    backend_settings: tuple[tuple[str, object], ...] = ()
    curl: tuple[str, ...] = ()
    subject: str = ""
    is_alone: bool = False

    @property
    def needs_user_file(self):
        return bool(self.frontend or self.bind or self.sections)

    @property
    def needs_generated_file(self):
        return bool(self.settings or self.backend_settings)


def _in_backend(*lines, **more):
    return Recipe(backend=lines, **more)


def _cookie(options):
    return _in_backend(f"cookie SRV {options} dynamic", "dynamic-cookie-key key", subject="cookie")


def _counting(*counters, rule="http-request"):
    return (
        "stick-table type ip size 1k expire 1h store http_req_cnt,conn_cnt",
        *(f"{rule} track-sc{counter} src" for counter in counters),
        f"http-request set-header X-Count %[sc_conn_cnt({counters[0]})]",
    )


def _from_manual():
    """Yield the HAProxy lines of each TOML example in the manual."""
    for page in sorted(DOCS.rglob("*.md")):
        examples = re.findall(r"```toml\n(.*?)```", page.read_text(), re.DOTALL)
        for number, example in enumerate(each for each in examples if "lines = " in each):
            if re.search(r'"(server|default-server ssl) ', example):
                continue  # it needs a server that this site does not have
            with_test_clients = example.replace("192.0.2.0/24", "192.0.2.0/24 127.0.0.0/8")
            lb = tomllib.loads(textwrap.dedent(with_test_clients))["lb"]
            general = lb.get("haproxy", {})
            recipe = Recipe(
                backend=tuple(
                    line for table in lb.get("backend", {}).values() for line in table.get("lines", ())
                ),
                defaults=tuple(general.get("defaults_lines", ())),
                # The manual's limit can exceed the descriptors of a test.
                process=tuple(
                    re.sub(r"maxconn \d+", "maxconn 200", each) for each in general.get("global_lines", ())
                ),
                subject="table" if "stick-table" in example else "",
            )
            yield f"{page.parent.name}/{page.stem}-{number}", recipe


_CACHE = ("cache pages", "total-max-size 1", "max-age 3600")
RECIPES = {
    **dict(_from_manual()),
    # Without waiting, this setting would add a retry, so that a request outlasts a restart.
    "sticky_cookie": Recipe(settings=(("sticky_cookie", "SRV"),), defaults=("retries 3",), subject="cookie"),
    "page_cookie": Recipe(settings=(("page_cookie", "SRV"),), subject="cookie"),
    "trusted_proxies": Recipe(settings=(("trusted_proxies", ("127.0.0.0/8",)),)),
    "proxy_protocol": Recipe(
        settings=(("proxy_protocol_from", ("127.0.0.0/8",)),), curl=("--haproxy-protocol",)
    ),
    "retry_non_idempotent": Recipe(settings=(("retry_non_idempotent", True),)),
    "maintenance": Recipe(backend_settings=(("maintenance", True),), is_alone=True),
    "password": Recipe(backend_settings=(("basic_auth", ("a:b",)),), curl=("-ua:b",), subject="password"),
    "missing-password": Recipe(
        backend_settings=(("basic_auth", ("a:b",)), ("basic_auth_paths", ("/odd", "/users"))),
        subject="password",
    ),
    "redirect-route": Recipe(
        settings=(("routes", parse_routes({"site.test/odd": "https://new.test"}, ["web"])),)
    ),
    "cookie-indirect": _cookie("insert indirect nocache"),
    "cookie-insert": _cookie("insert"),
    "cookie-postonly": _cookie("insert indirect postonly"),
    "cookie-prefix": _cookie("prefix"),
    "cookie-rewrite": _cookie("rewrite"),
    "secure-cookies": _in_backend(r"http-response replace-header Set-Cookie (.*) '\1; Secure'"),
    "caching-header": _in_backend("http-response set-header Cache-Control max-age=86400"),
    "frontend-pages": Recipe(
        frontend=tuple(f"errorfile {status} DIR/{status}.http" for status in (502, 503, 504))
    ),
    "default-pages": Recipe(defaults=("errorfile 502 DIR/502.http", "errorloc 503 /sorry")),
    "frontend-headers": Recipe(
        frontend=("http-response add-header X-A a", "http-after-response add-header X-B b")
    ),
    "backend-headers": _in_backend(
        "http-request add-header X-C %[src]", "http-after-response add-header X-D d"
    ),
    "server-header": _in_backend("http-response add-header X-Server %s"),
    "frontend-server-header": Recipe(frontend=("http-response add-header X-Server %s",), is_alone=True),
    "name-header": _in_backend("http-send-name-header X-Name"),
    "request-id": Recipe(frontend=("unique-id-format %[path]", "unique-id-header X-Request")),
    "retry-all": _in_backend("retry-on all-retryable-errors"),
    "frontend-no-retry": Recipe(frontend=("http-request disable-l7-retry",)),
    "no-retry": _in_backend("http-request disable-l7-retry if { path_end /close } || { path_end /busy }"),
    "counter-0": _in_backend(*_counting(0), subject="table"),
    "counter-2": _in_backend(*_counting(2), subject="table"),
    "frontend-counter-2": Recipe(frontend=_counting(2), subject="table"),
    "all-counters": _in_backend(*_counting(2, 1, 0), is_alone=True),
    "tcp-counter": _in_backend(*_counting(0, rule="tcp-request content"), is_alone=True),
    "stick-table": _in_backend("stick-table type ip size 1k", "stick on src", subject="table"),
    "use-server": _in_backend("use-server a if METH_POST", "use-server b if { path_beg /api }"),
    "use-named-server": _in_backend("use-server %[req.hdr(x-server)] if TRUE", is_alone=True),
    "buffer-request": _in_backend("option http-buffer-request"),
    "close": Recipe(defaults=("option http-server-close",)),
    "cache": _in_backend(
        "http-request cache-use pages", "http-response cache-store pages", sections=_CACHE, is_alone=True
    ),
    "monitor-uri": Recipe(frontend=("monitor-uri /api/users",)),
    "monitor-fail": Recipe(
        frontend=("monitor-uri /up", "monitor fail if { nbsrv(web) eq 0 }"), is_alone=True
    ),
    "client-certificate": Recipe(
        bind=("ssl crt DIR/site.pem ca-file DIR/site.pem verify required",),
        backend=("http-request set-header X-Subject %[ssl_c_s_dn]",),
        curl=("--proto-default", "https", "--insecure", "--cert", "DIR/site.pem"),
    ),
    "grpc": _in_backend(
        "default-server proto h2", curl=("--http2-prior-knowledge", "-HTE: trailers"), is_alone=True
    ),
}


def combine(names):
    """Return one recipe with the lines of all recipes in `names`."""
    fields = [field for field, default in Recipe._field_defaults.items() if default == ()]
    return Recipe(
        **{field: tuple(each for name in names for each in getattr(RECIPES[name], field)) for field in fields}
    )


def draw(seed):
    """Return combinations of recipe names in which each recipe occurs once, unless it `is_alone`."""
    names = [name for name, recipe in RECIPES.items() if not recipe.is_alone]
    dice = random.Random(seed)
    dice.shuffle(names)
    combinations = []
    for name in sorted(names, key=lambda name: RECIPES[name].subject != "cookie"):
        if suitable := [each for each in combinations if _can_combine([*each, name])]:
            dice.choice(suitable).append(name)
        else:
            combinations.append([name])
    return combinations


def _can_combine(names):
    subjects = [RECIPES[name].subject for name in names if RECIPES[name].subject]
    recipe = combine(names)
    return len(set(subjects)) == len(subjects) and not (
        recipe.needs_user_file and recipe.needs_generated_file
    )
