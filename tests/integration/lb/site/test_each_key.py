"""Each key of the settings file, set alone, changes its own lines of haproxy.cfg. A new key needs a row.

The site has the HTTP backends ``web`` and ``api``, and the TCP services ``db`` and ``mq``.
"""

from collections.abc import Mapping
from functools import cache
from hashlib import sha256
from ipaddress import ip_network
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

import pytest

from gossip.settings.setting import settings_of
from gossip.text.toml_writer import inline_text
from lb.certificates.thumbprints import acme_thumbprint
from lb.haproxy.config.parser import sections
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.https import HttpsSettings
from lb.haproxy.render.render_config import RENDER_ONLY, RenderConfig
from lb.haproxy.render.renderer import default_template
from lb.haproxy.render.table_key import keys_of
from lb.policy.plan import Registration, make_plan
from lb.policy.traffic.inputs import Eject
from lb.settings.config import LbConfig
from lb.settings.loader import load_lb_config
from lb.site.host_facts import validator_of
from lb.site.load import prepare_site
from lb.site.model import Site
from tests.integration.lb.site.site_harness import AUTHORITY, NOTHING, SHOP, Host
from tests.support.certificates import issue

BASE = {
    "config_path": "$DIR/haproxy.cfg",
    "master_socket": "$DIR/m.sock",
    "acme_directory": AUTHORITY,
    "listen": ["127.0.0.1:80"],
    "wait_for_server": "off",  # otherwise many keys would also change the listener in which requests wait
    "backends": ["web", "api", "db", "mq"],
    "backend.db.tcp_listen": ["127.0.0.1:5432"],
    "backend.mq.tcp_listen": ["127.0.0.1:5672"],
}
HTTPS = {"https.certificates": "$DIR/certs", "https.listen": ["127.0.0.1:443"]}
ADDRESS, NETWORK = "127.0.0.7:77", "192.0.2.0/24"
FRONTEND, STATS, DEFAULTS = "frontend http", "frontend stats", "defaults, defaults tcp:services"
HTTP, TCP = "backend web, backend api", "backend db, backend mq"


class Row(NamedTuple):
    """A value, the sections that it changes, and the other settings that it needs.

    Each section lists a part of each new line. A part that begins with "-" is in a removed line, and ``...``
    allows further new lines.
    """

    value: object
    changes: Mapping[str, list]
    given: Mapping[str, object] = {}


GENERAL = {
    "template": Row("$DIR/template", {"global": ["maxconn 77"], FRONTEND: ["X-Forwarded-Proto %[ssl_fc"]}),
    "listen": Row([ADDRESS], {FRONTEND: [f"bind {ADDRESS}", "-bind 127.0.0.1:80"]}),
    "stats_bind": Row(ADDRESS, {STATS: [f"bind {ADDRESS}"]}),
    "stats_auth": Row(
        "ann:a:b", {STATS: ["http-request auth"], "userlist stats": ["user ann insecure-password 'a:b'"]}
    ),
    "health_check": Row("/odd", {HTTP: ["option httpchk GET /odd"]}),
    "health_check_interval": Row(
        "17s",
        {
            DEFAULTS: ["default-server inter 17s fastinter 50ms"],
            HTTP: ["downinter 17s"],
            TCP: ["downinter 17s"],
        },
    ),
    "error_page_503": Row("$DIR/sorry.html", {"defaults": ["http-error status 503", "Sorry"]}),
    "wait_for_server": Row(
        "17s",
        {
            "global": ["lua-load", ...],
            "defaults": ["option abortonclose", ".if", ".endif"],
            TCP: ["no option abortonclose", ".if", ".endif"],
            HTTP: ["server lb:wait", "add(17000)", "on-error mark-down", ...],
            "listen lb:wait": ["gossip_wait_in_listener 17000", ...],
        },
    ),
    "proxy_protocol_from": Row([NETWORK], {FRONTEND: [f"proxy_protocol_peer src {NETWORK}", "expect-proxy"]}),
    "trusted_proxies": Row(
        [NETWORK],
        {
            FRONTEND: [
                f"acl trusted_proxy src {NETWORK}",
                "if trusted_proxy",
                "} trusted_proxy",
                "} !trusted_proxy",
            ]
        },
        HTTPS,
    ),
    "admin_socket": Row("$DIR/odd.sock", {"global": ["stats socket $DIR/odd.sock"]}),
    "state_file": Row("$DIR/odd", {"global": ["server-state-file $DIR/odd"]}),
    "backends": Row([*BASE["backends"], "odd"], {"backend odd": ["server host", ...]}),
    "routes": Row({"*": "api"}, {FRONTEND: ["default_backend api"]}),
    "haproxy.frontends": Row(
        [{"name": "odd", "binds": [ADDRESS], "backend": "api"}],
        {FRONTEND: ["-bind"], "frontend odd": [f"bind {ADDRESS}", "default_backend api", ...]},
        {"listen": [], "haproxy.frontends": [{"binds": BASE["listen"]}]},
    ),
    "haproxy.stats_bind": Row(ADDRESS, {STATS: [f"bind {ADDRESS}"]}),
    "haproxy.user": Row("odd", {"global": ["user odd"]}, {"haproxy.user": "a", "haproxy.group": "b"}),
    "haproxy.group": Row("odd", {"global": ["group odd"]}, {"haproxy.user": "a", "haproxy.group": "b"}),
    "haproxy.log": Row("/odd local7", {"global": ["log /odd local7"]}, {"haproxy.log": "/dev/log local0"}),
    "haproxy.global_lines": Row(["nbthread 7"], {"global": ["nbthread 7"]}),
    "haproxy.defaults_lines": Row(["fullconn 77"], {"defaults": ["fullconn 77"]}),
    "haproxy.balance": Row("random", {f"{HTTP}, {TCP}": ["balance random"]}),
    "haproxy.health_check": Row("HEAD /odd", {HTTP: ["option httpchk HEAD /odd"]}),
    "haproxy.sticky_cookie": Row(
        "ODD", {"backend web": ["cookie ODD_web insert", ...], "backend api": ["cookie ODD_api insert", ...]}
    ),
    "haproxy.page_cookie": Row(
        "ODD", {"backend web": ["ODD_web=%s", ...], "backend api": ["ODD_api=%s", ...]}
    ),
    "haproxy.retry_non_idempotent": Row(True, {HTTP: ["-disable-l7-retry"]}),
    "haproxy.hard_stop_after": Row("17s", {"global": ["hard-stop-after 17s"]}),
    "haproxy.close_spread_time": Row("17s", {"global": ["close-spread-time 17s"]}),
    "haproxy.timeout_connect": Row("17s", {DEFAULTS: ["timeout connect 17s"]}),
    "haproxy.timeout_client": Row("17s", {DEFAULTS: ["timeout client 17s", "timeout client-fin 17s"]}),
    "haproxy.timeout_server": Row("17s", {DEFAULTS: ["timeout server 17s"]}),
    "haproxy.timeout_tunnel": Row("17s", {DEFAULTS: ["timeout tunnel 17s"]}),
    "haproxy.timeout_check": Row("17s", {DEFAULTS: ["timeout check 17s"]}),
    "haproxy.timeout_http_request": Row("17s", {"defaults": ["timeout http-request 17s"]}),
    "haproxy.timeout_http_keep_alive": Row("17s", {"defaults": ["timeout http-keep-alive 17s"]}),
    "https.certificates": Row("$DIR/other", {FRONTEND: ["crt-list", "str odd.example"]}, HTTPS),
    "https.listen": Row([ADDRESS], {FRONTEND: [f"bind {ADDRESS} ssl", ":77%[pathq]"]}, HTTPS),
    "https.redirect": Row(False, {FRONTEND: ["-http-request redirect"]}, HTTPS),
    "https.redirect_port": Row(77, {FRONTEND: [":77%[pathq]"]}, HTTPS),
    "https.acme_account": Row("$DIR/account.key", {FRONTEND: ["].$THUMBPRINT"]}, HTTPS),
    "https.acme_thumbprint": Row("t" * 43, {FRONTEND: [f"].{'t' * 43}"]}, HTTPS),
    "https.hsts_max_age": Row("7h", {FRONTEND: ['Strict-Transport-Security "max-age=25200"']}, HTTPS),
    "https.hsts_include_subdomains": Row(
        True, {FRONTEND: ["max-age=420; includeSubDomains"]}, HTTPS | {"https.hsts_max_age": "7m"}
    ),
}

OWN, CHECKED = "backend $NAME", {"backend.$NAME.health_check": "/up"}
OF_BACKEND = {
    "health_check": Row("/own", {OWN: ["option httpchk GET /own"]}),
    "health_check_host": Row("own.example", {OWN: ["hdr Host own.example"]}, CHECKED),
    "health_check_https": Row(True, {OWN: ["hdr X-Forwarded-Proto https"]}, CHECKED),
    "health_check_interval": Row("23s", {OWN: ["default-server inter 23s", "downinter 23s"]}),
    "tcp_listen": Row([ADDRESS], {"frontend $NAME-in": [f"bind {ADDRESS}"]}),
    "maintenance": Row(True, {OWN: ["http-request return status 503"]}),
    "maintenance_page": Row(
        "$DIR/later.html",
        {OWN: ["Later"]},
        {"backend.$NAME.maintenance": True, "error_page_503": "$DIR/sorry.html"},
    ),
    "basic_auth": Row(
        ["ann:a"],
        {
            OWN: [
                sha256(b"ann:a").hexdigest(),
                "auth realm $NAME unless { fe_name -m str lb:wait } || lb.password",
                "txn.lb_authorized",
            ]
        },
    ),
    "basic_auth_paths": Row(
        ["/own"], {OWN: ["beg /own/", "!lb_protected", ...]}, {"backend.$NAME.basic_auth": ["ann:a"]}
    ),
    "balance": Row("first", {OWN: ["balance first"]}),
    "sticky_cookie": Row(
        "OWN",
        {OWN: ["cookie OWN insert", ...]},
        {"backend.web.sticky_cookie": "WEB"},
    ),
    "page_cookie": Row("OWN", {OWN: ["OWN=%s", "req.cook(OWN)", ...]}, {"backend.web.page_cookie": "WEB"}),
    "timeout_connect": Row("23s", {OWN: ["timeout connect 23s"]}),
    "timeout_server": Row("23s", {OWN: ["timeout server 23s"]}),
    "timeout_tunnel": Row("23s", {OWN: ["timeout tunnel 23s"]}),
    "timeout_check": Row("23s", {OWN: ["timeout check 23s"]}),
    "wait_for_server": Row(
        "23s",
        {OWN: ["add(23000)"], "listen lb:wait": ["in_listener 23000 if { so_name -m str -- $NAME }"]},
        {"wait_for_server": "17s"},
    ),
    "lines": Row(["fullconn 23"], {OWN: ["fullconn 23"]}),
}
NOT_FOR = {
    "api": {"tcp_listen"},
    "db": {"timeout_server", *(name for name, key in keys_of(BackendSettings).items() if key.needs_http)},
}

PASSED_ON = {
    "config_path": ("$DIR/odd.cfg", "settings.target.name", "odd.cfg"),
    "master_socket": ("$DIR/odd.sock", "settings.sockets.master.name", "odd.sock"),
    "max_unavailable": ("37%", "plan.max_unavailable", "37%"),
    "role_tag": ("kind", "plan.role_tag", "kind"),
    "role": ("app", "plan.role", "app"),
    "default_port": (77, "plan.default_port", 77),
    "port_tag": ("at", "plan.port_tag", "at"),
    "weight_tag": ("size", "plan.weight_tag", "size"),
    "backend_tag": ("pool", "plan.backend_tag", "pool"),
    "allowed_networks": ([NETWORK], "plan.allowed_networks", (ip_network(NETWORK),)),
    "wait_for_server": ("17s", "plan.waits", {"web": 17, "api": 17}),
    "on_foreign_edit": ("hold", "settings.deployment.on_foreign_edit.value", "hold"),
    "mode": ("reload", "settings.deployment.mode.value", "reload"),
    "min_reload_interval": ("17s", "settings.deployment.min_reload_interval", 17),
    "max_old_workers": (17, "settings.deployment.max_old_workers", 17),
    "max_old_workers_wait": ("17s", "settings.deployment.max_old_workers_wait", 17),
    "reconcile_interval": ("17s", "settings.deployment.reconcile_interval", 17),
    "arrive_quiet": ("17ms", "settings.settle.quiet", 0.017),
    "arrive_at_most": ("17s", "settings.settle.at_most", 17),
    "min_servers": (17, "settings.settle.min_backends", 17),
    "backend.api.max_unavailable": (7, "plan.max_unavailable_by_backend", {"api": "7"}),
    "backend.db.max_unavailable": (7, "plan.max_unavailable_by_backend", {"db": "7"}),
    "backend.api.wait_for_server": ("23s", "plan.waits", {"api": 23}),
    "backend.api.eject": (
        True,
        "eject_settings",
        dict.fromkeys(("web", "db", "mq"), Eject.DEAD) | {"api": Eject.FAILING},
    ),
}
"""Keys that other components read from the `Site`: a value, the attribute, and the attribute's value."""

EAB_KEY = "k" * 43
ACME = {"acme_email": f"ops@{SHOP}", "https.listen": ["127.0.0.1:443"]}
BOUND = ACME | {"acme_eab_kid": "kid"}
OF_CERTIFICATES = {
    "acme_email": (f"odd@{SHOP}", "acme.email", ACME),
    "acme_directory": ("https://odd.invalid/dir", "acme.directory_url", ACME),
    "acme_ca_file": ("$DIR/certs/shop.pem", "acme.ca_file", ACME),
    "acme_eab_kid": ("odd", "acme.eab_kid", ACME | {"acme_eab_key_file": "$DIR/eab.key"}),
    "acme_eab_key": (EAB_KEY, "acme.eab_key", BOUND),
    "acme_eab_key_file": ("$DIR/eab.key", "acme.eab_key_file", BOUND),
    "https.retired_hosts": (["old.example"], "retired_hosts", HTTPS),
}
"""A value, the attribute of `CertificateSettings` that gets it, and the other settings that it needs."""

OF_VALIDATOR = {
    "haproxy_binary": ("/opt/odd", "command", ("/opt/odd", "-c", "-f", "{file}")),
    "validate_command": (["odd", "{file}"], "command", ("odd", "{file}")),
    "validate_timeout": ("17s", "timeout", 17),
}

NEED_A_PROCESS = {
    "start_haproxy": "daemon/test_daemon.py",
    "stop_haproxy_on_exit": "daemon/test_daemon.py",
    "take_over": "daemon/test_current_site.py",
    "stop_timeout": "haproxy/test_stop_timeout.py",
    "settle_max": "daemon/test_timeouts.py",
    "runtime_timeout": "daemon/test_timeouts.py",
    "reload_timeout": "daemon/test_timeouts.py",
}
"""Keys whose effect shows only in a running load balancer, and the file that tests it in `make test`."""


def backend_keys() -> list[tuple[str, str]]:
    return [(name, key) for name in NOT_FOR for key in keys_of(BackendSettings) if key not in NOT_FOR[name]]


def cases():
    """Yield each key with its row. A backend's key is also tried against the general key of the same name."""
    for key, row in GENERAL.items():
        yield pytest.param("", key, row, id=key)
    for name, key in backend_keys():
        if (row := OF_BACKEND.get(key)) is None:
            continue
        path = f"backend.{name}.{key}"
        yield pytest.param(name, path, row, id=path)
        for general in sorted({key, f"haproxy.{key}"} & GENERAL.keys() - row.given.keys()):
            given = {**row.given, general: GENERAL[general].value}
            yield pytest.param(name, path, row._replace(given=given), id=f"{path} overrides {general}")


@pytest.fixture(scope="module")
def directory(tmp_path_factory) -> Path:
    host = Host(tmp_path_factory.mktemp("k"))
    host.write("template", default_template().replace("\nglobal\n", "\nglobal\n    maxconn 77\n"))
    host.write("sorry.html", "Sorry")
    host.write("later.html", "Later")
    host.write("certs/shop.pem", issue(SHOP).combined)
    host.write("other/odd.pem", issue("odd.example").combined)
    host.write("account.key", issue().key)
    host.write("eab.key", EAB_KEY)
    return host.directory


def toml(settings: Mapping[str, object]) -> str:
    return "".join(f"lb.{key} = {inline_text(value)}\n" for key, value in {**BASE, **settings}.items())


def load(directory: Path, text: str) -> Site:
    file = directory / "lb.toml"
    file.write_text(text.replace("$DIR", str(directory)))
    return prepare_site(load_lb_config({}, file, {}), NOTHING)


@cache
def render(directory: Path, text: str) -> set[tuple[str, str]]:
    """Return the section and the text of each line, except for the digest."""
    site = load(directory, text)
    servers = [
        Registration(name, "host", "10.0.0.9", port, 100)
        for port, name in enumerate(site.plan.backends, 8000)
    ]
    content = site.renderer.render(make_plan(servers, site.plan).plan).decode()
    content = content.replace(str(directory), "$DIR")
    content = content.replace(acme_thumbprint(directory / "account.key"), "$THUMBPRINT")
    return {
        (f"{section.keyword} {section.name}".strip(), " ".join(line.words))
        for section in sections(content.encode())
        for line in section.lines
        if "LB_DIGEST" not in line.words
    }


def test_every_declared_key_has_a_row():
    declared = {name for name, item in settings_of(LbConfig).items() if not item.setting.is_table}
    declared |= {f"haproxy.{key}" for key in keys_of(RenderConfig) if key not in RENDER_ONLY}
    declared |= {f"https.{key}" for key in keys_of(HttpsSettings)}
    declared |= {f"backend.{name}.{key}" for name, key in backend_keys()}
    rendered = {key for _, key, _ in (case.values for case in cases())}
    assert declared == {*rendered, *PASSED_ON, *OF_CERTIFICATES, *OF_VALIDATOR, *NEED_A_PROCESS}


@pytest.mark.parametrize(("backend", "key", "row"), list(cases()))
def test_key_changes_its_own_lines_and_no_others(directory, backend, key, row):
    def named(text: str) -> str:
        return text.replace("$NAME", backend)

    before = render(directory, named(toml(row.given)))
    after = render(directory, named(toml({**row.given, key: row.value})))
    expected = {name: parts for names, parts in row.changes.items() for name in named(names).split(", ")}
    assert {section for section, _ in before ^ after} == expected.keys(), sorted(before ^ after)
    for name, parts in expected.items():
        added = [line for section, line in after - before if section == name]
        removed = [line for section, line in before - after if section == name]
        texts = [named(part) for part in parts if part is not ...]
        for text in texts:
            lines = removed if text.startswith("-") else added
            assert any(text.removeprefix("-") in line for line in lines), f"{name}: no {text!r} in {lines}"
        if ... not in parts:
            assert [line for line in added if not any(text in line for text in texts)] == [], name


@pytest.mark.parametrize(
    ("general", "off"),
    [
        ("health_check", ""),
        ("haproxy.sticky_cookie", ""),
        ("haproxy.page_cookie", ""),
        ("wait_for_server", "off"),
    ],
)
def test_backend_turns_a_general_key_off(directory, general, off):
    key = general.removeprefix("haproxy.")
    settings = {general: GENERAL[general].value, f"backend.web.{key}": off, f"backend.api.{key}": off}
    changed = render(directory, toml(settings)) ^ render(directory, toml({}))
    assert [(section, line) for section, line in changed if section != "global"] == []


@pytest.mark.parametrize("key", PASSED_ON)
def test_key_reaches_the_component_that_uses_it(directory, key):
    value, attribute, expected = PASSED_ON[key]
    assert attrgetter(attribute)(load(directory, toml({key: value}))) == expected


@pytest.mark.parametrize("key", OF_CERTIFICATES)
def test_key_reaches_the_certificate_service(directory, key):
    value, attribute, given = OF_CERTIFICATES[key]
    found = attrgetter(attribute)(load(directory, toml(given | {key: value})).certificates.settings)
    assert inline_text(found).replace(str(directory), "$DIR") == inline_text(value)


@pytest.mark.parametrize("key", OF_VALIDATOR)
def test_key_reaches_the_validator(directory, key):
    value, attribute, expected = OF_VALIDATOR[key]
    assert getattr(validator_of(load(directory, toml({key: value})).settings), attribute) == expected
