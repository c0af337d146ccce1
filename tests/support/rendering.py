"""Generates inputs for both renderers, and describes everything that follows from an input.

An input is plain JSON, so that the code of another commit can render it too. For the same reason, this module
imports each name from a module that has it in the last release too, even if another module defines it.
"""

import re
from pathlib import Path
from random import Random

import msgspec

from gossip.errors import ConfigError
from lb.daemon.traffic import read_rules
from lb.haproxy.api.old_workers import map_entries, routing_facts
from lb.haproxy.balancer import read_traits
from lb.haproxy.config.includes import FileSet, IncludedFile
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.config_file import loads_script, with_installed_script
from lb.haproxy.render.lint import waiting_notes
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.takeover.import_settings import import_settings
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.traffic.inputs import Eject
from lb.policy.view import Check, CheckState, ServerName, ServerView, Traffic
from tests.support.releases import LAST_RELEASE

RELEASED_TEMPLATE = Path(__file__).parents[1] / f"compat/files/template-{LAST_RELEASE}.j2"
BACKENDS = ("web", "api")

RETRY_LINES = (
    *("retries 0", "retries 3", "retries 7", "option redispatch", "option redispatch 0"),
    *("option redispatch 1", "option redispatch -1", "no option redispatch", "option persist"),
    *("no option persist", "force-persist if { src 10.0.0.1 }", "retry-on none", "retry-on conn-failure"),
    *("retry-on 503", "retry-on all-retryable-errors", "retry-on conn-failure empty-response"),
    *("retry-on empty-response", "http-request disable-l7-retry", "http-request disable-l7-retry if TRUE"),
    "acl idempotent method GET",
)
TIMING_LINES = (
    *("timeout connect 4s", "timeout connect 9s", "timeout queue 3s", "timeout tarpit 3s"),
    *("timeout check 2s", "timeout tunnel 1h", "timeout server 0", "option tcpka", "option srvtcpka"),
    *("no option srvtcpka", "srvtcpka-idle 60s", "srvtcpka-cnt 19"),
)
SERVER_OPTIONS = (
    *("inter 5s", "inter 2s", "fall 9", "fall 5", "rise 3", "fastinter 1s", "fastinter 50ms", "downinter 9s"),
    *("observe layer7", "observe layer4", "observe none", "error-limit 3", "error-limit 1", "error-limit 20"),
    *("on-error mark-down", "on-error fastinter", "on-error sudden-death", "maxconn 50", "no-check", "check"),
    *("on-marked-down shutdown-sessions", "on-marked-up shutdown-backup-sessions", "track api/a", "backup"),
    *("ssl", "proto h2", "alpn h2,http/1.1", "agent-check", "weight 7"),
)
AFFINITY_LINES = (
    *("balance source", "balance uri", "balance leastconn", "hash-type consistent", "hash-type map-based"),
    *("stick on src", "persist rdp-cookie", "use-server a if { path /admin }", "cookie S insert indirect"),
    *(
        "cookie S insert",
        "cookie S prefix",
        "cookie S insert indirect nocache preserve",
        "cookie a),b insert",
    ),
    *("cookie S insert indirect dynamic", "use-server %[req.cook(S)] if { req.cook(S) -m found }"),
    *("use-server %[req.hdr(x-server)]", "stick on var(txn.user)", "# use-server"),
    "use-server %[var(txn.lb_page_server)] if { var(txn.lb_page_server) -m found }",
)
OTHER_LINES = (
    *("option forwardfor", "option forwardfor if-none", "option forwardfor except 10.0.0.0/8 header X-Ip"),
    *("option abortonclose", "no option abortonclose", "option allbackups", "no option allbackups"),
    *("http-request deny if { path /x }", "http-request set-header A b", "redirect prefix /x", "mode tcp"),
    *("http-response set-header X %s", "http-response set-header Y %[var(txn.y)]", "option httpchk GET /"),
    *("http-after-response set-header Z z", "use_backend api if TRUE", "acl empty nbsrv(web) eq 0"),
    *("acl alive srv_is_up(a)", "http-request track-sc2 src", "option tcp-check"),
    "http-request track-sc0 src track-sc1 src track-sc2 src",
    *("server old 10.0.0.1:8000 check inter 3s", "server spare 10.0.9.9:80 backup", "server h2 h:1 proto h2"),
    "server-template pool 3 app.internal:80 check fall 2",
)
FRONTEND_LINES = ("maxconn 100", "http-response set-header X %s", "http-request disable-l7-retry")
GLOBAL_LINES = (
    "maxconn 400",
    "zero-warning",
    "max-spread-checks 1s",
    "tune.lua.bool-sample-conversion normal",
)
SHARED_SETTINGS = {
    "sticky_cookie": ("S", "SRV", ""),
    "page_cookie": ("PAGE", "S", ""),
    "wait_for_server": ("30s", "2m", "off"),
    "health_check": ("/up", ""),
    "health_check_interval": ("2s", "500ms", "7s"),
    "timeout_connect": ("4s", "7s"),
    "timeout_tunnel": ("2h",),
    "timeout_check": ("5s",),
    "balance": ("leastconn",),
}
GENERAL_SETTINGS = {
    "retry_non_idempotent": (True,),
    "trusted_proxies": (["192.0.2.0/24"],),
    "written_keys": (["timeout_connect"], ["health_check_interval"]),
}
BACKEND_SETTINGS = {
    "maintenance": (True,),
    "basic_auth": (["user:password"],),
    "health_check_host": ("shop.example",),
    "health_check_https": (True,),
}
TEMPLATE_EDITS = (
    ("retries 3", "retries 5"),
    ("    retries 3\n", ""),
    ("redispatch 1", "redispatch 2"),
    ("    option redispatch 1\n", ""),
    ("fastinter 50ms", "fastinter 1s"),
    ("fall 5", "fall 2"),
    ("observe layer4", "observe layer7"),
    ("on-error fastinter", "on-error fastinter on-marked-down shutdown-sessions"),
    ("conn-failure empty-response", "conn-failure 503"),
    ("    retry-on conn-failure empty-response\n", ""),
    ("{{ config.timeout_connect }}", "3s"),
    ("balance {{ backend.balance }}", "balance source"),
    ("    option srvtcpka\n", ""),
    ("in backend.rules", "in backend.rules[:1]"),
)
"""What operators change with ``gossip-lb template | sed``."""
SERVER_STATES = {
    "up": {"traffic": Traffic.ACTIVE},
    "heavy": {"traffic": Traffic.ACTIVE, "weight": 3},
    "moved": {"traffic": Traffic.ACTIVE, "address": "10.0.0.9:80"},
    "crashed": {"traffic": Traffic.DOWN, "check": Check(CheckState.REFUSED)},
    "drained": {"traffic": Traffic.DRAINED},
    "disabled": {"traffic": Traffic.MAINTENANCE},
    "backup": {"traffic": Traffic.STANDBY, "is_backup": True},
}
SERVER_NAMES = ("web/a", "web/b", "web/c", "own:backend/a")


def generate(seed):
    """Return the input with the number `seed`."""
    random = Random(seed)
    return _file_input(random) | {"workers": [_worker(random), _worker(random)]}


def _worker(random):
    return {name: random.choice(("up", "up", *SERVER_STATES)) for name in _some(random, SERVER_NAMES, 0.8)}


def _file_input(random):
    settings = _settings(random)
    if random.random() < 0.4:
        return {"settings": settings, **_user_files(random)}
    settings["defaults_lines"] = _lines(random, 0.3)
    settings["global_lines"] = _some(random, GLOBAL_LINES, 0.05)
    for table in settings["backend"].values():
        table["lines"] = _lines(random, 0.7)
    return {
        "settings": settings,
        "is_released_template": random.random() < 0.25,
        "edits": _some(random, TEMPLATE_EDITS, 0.1) if random.random() < 0.25 else [],
    }


def _some(random, values, chance):
    return [value for value in values if random.random() < chance]


def _table(random, values, chance):
    table = {key: random.choice(values[key]) for key in _some(random, values, chance)}
    if random.random() < 0.3:
        table[random.choice(("sticky_cookie", "page_cookie"))] = "S"
    if "sticky_cookie" in table and "page_cookie" in table:
        del table[random.choice(("sticky_cookie", "page_cookie"))]
    return table


def _settings(random):
    settings = _table(random, SHARED_SETTINGS | GENERAL_SETTINGS, 0.1)
    if random.random() < 0.4:
        settings["wait_for_server"] = "30s"
    tables = {name: _table(random, SHARED_SETTINGS | BACKEND_SETTINGS, 0.06) for name in BACKENDS}
    if random.random() < 0.15:
        tables["api"] = {"tcp_listen": [":5432"]}
    return settings | {"backend": tables}


def _lines(random, chance):
    if random.random() > chance:
        return []
    return [_line(random) for _ in range(random.choice((1, 1, 2, 3, 5)))]


def _line(random):
    kind = random.choice((RETRY_LINES, TIMING_LINES, SERVER_OPTIONS, AFFINITY_LINES, OTHER_LINES))
    if kind is SERVER_OPTIONS:
        return " ".join(("default-server", *random.sample(kind, random.choice((1, 1, 2)))))
    line = random.choice(kind)
    return f"fullconn 9 {line}" if line.startswith("#") else line


def section(header, lines):
    return "".join((f"{header}\n", *(f"    {line}\n" for line in lines)))


def _user_files(random):
    top = section("global", _some(random, GLOBAL_LINES, 0.1))
    top += section("defaults", ["mode http", "timeout server 30s", *_lines(random, 0.4)])
    rest = section("frontend www", ["bind :80", *_some(random, FRONTEND_LINES, 0.07), "default_backend web"])
    for name in (*BACKENDS, "other"):
        rest += section(f"{random.choice(('backend', 'backend', 'listen'))} {name}", _lines(random, 0.8))
    layout = random.choice(("one file",) * 6 + ("two files", "unknown files"))
    return {
        "file": top + rest if layout == "one file" else rest,
        "file_above": top if layout == "two files" else "",
        "are_files_known": layout != "unknown files",
    }


def plan_of(backends, servers=2):
    places = [(name, number) for name in backends for number in range(1, servers + 1)]
    members = [Registration(name, f"host-{n}", f"10.0.{n // 256}.{n % 256}", 8000, 100) for name, n in places]
    return make_plan(members, PlanConfig(backends=tuple(backends))).plan


def renderer_of(given, backends=BACKENDS):
    """Return the renderer for the input `given`."""
    config = msgspec.convert(given["settings"], RenderConfig)
    if "file" in given:
        above = given.get("file_above")
        files = FileSet(
            above=(IncludedFile(Path("/etc/haproxy/00.cfg"), above.encode()),) if above else (),
            is_known=given.get("are_files_known", True),
        )
        return ManagedBlockRenderer(given["file"].encode(), backends, config, files=files)
    text = RELEASED_TEMPLATE.read_text() if given.get("is_released_template") else default_template()
    for old, new in given.get("edits", ()):
        text = text.replace(old, new)
    return Renderer(config, text)


def describe(given):
    """Return the file for `given` with its notes and what the daemon reads back, or else the error."""
    plan = plan_of(BACKENDS)
    try:
        renderer = renderer_of(given)
        content = renderer.render(plan)
    except ConfigError as error:
        return re.sub(r"\(line \d+\)", "", f"error: {error}")  # the built-in template's lines may move
    facts = [*renderer.inspect(content, plan), *waiting_notes(renderer, plan)]
    if "file" in given:
        facts += (renderer.protections, import_settings(given["file"].encode(), "/admin.sock"))
    else:
        facts += renderer.unused_keys(BACKENDS)
    running = parse_config(content)
    for name, rules in read_rules(running, dict.fromkeys((*BACKENDS, "missing"), Eject.FAILING)).items():
        facts.append(read_traits(running, name))
        facts.append((rules.affinity, rules.has_own_fallback, rules.may_close_streams))
    facts += (loads_script(content), with_installed_script(content) == content)
    facts += _old_worker_facts(*map(_servers, given["workers"]))
    return "\n".join((content.decode(), *map(str, facts)))


def _servers(worker):
    return {
        ServerName(*name.split("/")): ServerView(cookie=name[-1].upper(), **SERVER_STATES[state])
        for name, state in worker.items()
    }


def _old_worker_facts(old, current):
    entries = sorted(map_entries(old, current))  # the order of some entries depends on Python's hash seed
    return [*entries, *map(routing_facts, current.values())]
