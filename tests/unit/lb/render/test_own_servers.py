"""What the members of a user-managed backend take from the operator's own lines."""

import pytest

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import server_options
from lb.haproxy.render.managed_block_renderer import IDLE_CLOSE, ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.policy.view import ServerName, ServerView, Traffic
from tests.unit.lb.render.sample_configs import ORDINARY, plan, rendered

TLS = {"ssl": "", "verify": "none"}


def with_lines(*options, default=None):
    """Return a file with one ``server`` line for each of `options`. The first has the address of a member."""
    lines = [f"server own{n} 10.0.{n}.1:3000 {each}" for n, each in enumerate(options)]
    lines += [f"default-server {default}"] if default else []
    return ORDINARY.replace("\n# the end", "".join(f"    {line}\n" for line in lines))


def renderer_of(text):
    return ManagedBlockRenderer(text.encode(), ("nodes",), RenderConfig())


def admitted(renderer, *members, current=""):
    closed = renderer.closed_backends(current.encode())
    config = {"static_servers": renderer.own_endpoints({}), "closed_backends": closed}
    return sorted(server.name for server in plan(*members, **config).servers)


def new_options(text):
    """Return the options that a new member gets, except those that gossip-lb adds to any backend."""

    def options(base):
        return server_options(
            parse_config(rendered(base, "a", "b").encode()).proxies["nodes"].default_options
        )

    usual = options(ORDINARY)
    return {name: value for name, value in options(text).items() if name not in usual}


@pytest.mark.parametrize(
    ("lines", "default", "expected"),
    [
        (
            ["ssl verify none maxconn 9 cookie a", "maxconn 9 ssl verify none cookie b"],
            None,
            TLS | {"maxconn": "9"},
        ),
        (["ssl verify none maxconn 9", "ssl verify none maxconn 5", "backup"], None, TLS),
        (["weight 0 maxconn 9", "weight 0 maxconn 9"], None, {"maxconn": "9"}),
        (["send-proxy-v2 port 9000 weight 5"], None, {"send-proxy-v2": ""}),
        (["check port 9000 check-ssl agent-check agent-port 9001 maxconn 9"] * 2, None, {"maxconn": "9"}),
        (["ssl verify none"] * 2, "no-ssl", {"no-ssl": ""}),
        (["send-proxy"] * 2, "send-proxy-v2", {"send-proxy-v2": ""}),
        (["send-proxy check-send-proxy"], "no-send-proxy", {"no-send-proxy": ""}),
        (["send-proxy-v2 proxy-v2-options authority"], "no-send-proxy", {"no-send-proxy": ""}),
        (["send-proxy-v2 set-proxy-v2-tlv-fmt(0xE0) a"] * 2, "no-send-proxy-v2", {"no-send-proxy-v2": ""}),
        (["check-send-proxy"], "send-proxy", {"send-proxy": "", "check-send-proxy": ""}),
        (["proto h2 check-proto h2"], "proto h1", {"proto": "h1"}),
        (["check-proto h2"], "proto h2", {"proto": "h2", "check-proto": "h2"}),
        (["no-ssl"] * 2, "ssl verify none", TLS),
        (["maxconn 9"] * 2, "maxconn 5", {"maxconn": "5"}),
    ],
)
def test_member_gets_the_options_that_the_lines_share(lines, default, expected):
    text = with_lines(*lines, default=default)
    assert new_options(text) == expected
    assert not renderer_of(text).closed_backends(b"")


@pytest.mark.parametrize(
    ("default", "expected"), [("", TLS), ("    default-server no-ssl\n", {"no-ssl": ""})]
)
def test_transport_outlasts_the_last_line_until_the_operator_changes_it(default, expected):
    before = rendered(with_lines(*["ssl verify none maxconn 9"] * 2), "a", "b")
    edited = "".join(line for line in before.splitlines(True) if "server own" not in line)
    edited = edited.replace("    balance", f"{default}    balance")
    assert new_options(edited) == new_options(rendered(edited, "a")) == expected


@pytest.mark.parametrize(("hosts", "expected"), [("ab", {}), ("aa", {"verifyhost": "a", "sni": "str(a)"})])
def test_name_of_the_last_line_reaches_members_only_if_the_lines_have_shared_it(hosts, expected):
    lines = (f"verifyhost {host} sni str({host})" for host in hosts)
    before = rendered(with_lines(*lines, default="ssl verify none"), "a", "b")
    edited = "".join(line for line in before.splitlines(True) if "server own1" not in line)
    assert new_options(edited) == TLS | expected


def test_names_of_a_single_line_reach_members_that_also_get_their_tls_from_that_line():
    text = with_lines("ssl ca-file /ca.pem verifyhost a sni str(a)")
    assert new_options(text) == {"ssl": "", "ca-file": "/ca.pem", "verifyhost": "a", "sni": "str(a)"}


@pytest.mark.parametrize(
    ("lines", "option", "choice"),
    [
        (["ssl verify none", ""], "ssl", "no-ssl"),
        (["send-proxy", "send-proxy-v2"], "send-proxy", "send-proxy"),
        (["proto h2", ""], "proto", "proto h1"),
        (["ssl ca-file /a.pem", "ssl ca-file /b.pem"], "ca-file", "ca-file /c.pem"),
    ],
)
def test_lines_that_differ_in_transport_admit_only_their_own_members_until_the_operator_chooses(
    lines, option, choice
):
    renderer = renderer_of(with_lines(*lines))
    assert f"differ in {option}:" in renderer.closed_backends(b"")["nodes"].reason
    assert admitted(renderer, "a", "b") == ["own0"]
    assert not renderer_of(with_lines(*lines, default=choice)).closed_backends(b"")


def test_members_that_already_serve_stay_when_the_lines_begin_to_differ_in_transport():
    before = rendered(with_lines("maxconn 8", "maxconn 9"), "a", "b")
    edited = before.replace("maxconn 9", "ssl verify none")
    assert admitted(renderer_of(edited), "a", "b", "c", current=edited) == ["b", "own0"]


def test_only_a_line_without_an_ip_address_takes_the_address_that_haproxy_reports():
    text = with_lines("", "", "").replace("10.0.1.1", "app.example").replace("10.0.2.1", "unknown.example")
    addresses = {"own0": "10.9.9.9:1", "own1": "[fd00::1]:3000", "own2": ""}
    views = {
        ServerName("nodes", name): ServerView(Traffic.ACTIVE, address=a) for name, a in addresses.items()
    }
    expected = {("nodes", "10.0.0.1", 3000): "own0", ("nodes", "fd00::1", 3000): "own1"}
    assert renderer_of(text).own_endpoints(views) == expected


@pytest.mark.parametrize("options", ["disabled", "weight 0", "backup"])
def test_line_with_a_host_name_that_is_out_of_rotation_takes_no_member(options):
    text = with_lines(options).replace("10.0.0.1", "app.example")
    views = {ServerName("nodes", "own0"): ServerView(Traffic.ACTIVE, address="10.0.0.1:3000")}
    assert renderer_of(text).own_endpoints(views) == {}


@pytest.mark.parametrize(
    ("old", "new", "is_added"),
    [
        ("", "", True),
        ("balance source", "cookie SRV insert", True),
        ("balance source", "balance roundrobin", False),
        ("mode http", "mode tcp", False),
        ("mode http", "mode http\n    no option idle-close-on-response", False),
        ("timeout client 30s", "", False),
        ("# the end", "    stick on src\npeers local\n    peer lb 10.0.0.1:1", False),
    ],
)
def test_frontend_closes_on_response_if_joins_reload_and_that_is_safe(old, new, is_added):
    text = ORDINARY.replace("roundrobin", "source").replace(old, new)
    (frontend,) = (each for each in parse_config(rendered(text, "a").encode()).sections if each.name == "www")
    assert any(line.words == IDLE_CLOSE for line in frontend.lines) is is_added
