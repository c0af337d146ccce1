"""The notes that `gossip-lb check` prints about a user-managed haproxy.cfg."""

import pytest

from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.render.lint import (
    FILE_ADVICE,
    SETTINGS_ADVICE,
    advise,
    health_check_note,
    rendered_backends,
    stick_table_note,
)
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from tests.unit.lb.render.sample_configs import ORDINARY, plan


def advice(text: str) -> list[str]:
    return list(advise(ManagedBlockRenderer(text.encode(), ("nodes",), RenderConfig())))


def test_each_added_option_is_listed() -> None:
    [added, reloads] = advice(ORDINARY)
    assert added.startswith("backend nodes gets: http-request disable-l7-retry")
    assert "retries 3; option redispatch 1" in added
    assert reloads.startswith("frontend www: a client that reuses an idle connection after a reload")


def test_user_state_file_setting_is_reported() -> None:
    found = advice(ORDINARY.replace("mode http", "mode http\n    load-server-state-from-file global"))
    assert found[1].startswith("line 7: 'load-server-state-from-file global' is overridden")


def test_advice_includes_line_numbers() -> None:
    text = ORDINARY.replace("maxconn 2000", "close-spread-time 30s\n\tzero-warning")
    text = text.replace("mode http", "mode http\n    option idle-close-on-response")
    text = text.replace("    balance roundrobin", "    retries 1\n    mode tcp\n    server old 10.0.0.9:80")
    found = advice(text)
    assert found[1] == "backend nodes keeps your retries 1 (line 18)"
    assert found[2].startswith("backend nodes: in TCP mode")
    assert found[3].startswith("line 20: 'server old 10.0.0.9:80' stays")
    assert found[4].startswith("line 3: close-spread-time")
    assert found[5].startswith("zero-warning: reloads forget")
    assert len(found) == 6


CHECK = "    option httpchk GET /\n"
PAGE = "for a page that every healthy server answers with 200"


@pytest.mark.parametrize(
    ("text", "is_named"),
    [
        (ORDINARY, False),
        (ORDINARY.replace(CHECK, ""), True),
        (ORDINARY.replace(CHECK, "    mode tcp\n"), False),
        (ORDINARY.replace(CHECK, "").replace("mode http\n", f"mode http\n{CHECK}"), False),
        (ORDINARY.replace(CHECK, "    default-server observe layer7\n"), False),
        (ORDINARY.replace(CHECK, "    default-server agent-check agent-port 9\n"), False),
    ],
)
def test_backend_with_only_a_tcp_check_is_reported(text: str, is_named: bool) -> None:
    found = health_check_note(
        ManagedBlockRenderer(text.encode(), ("nodes",), RenderConfig()).proxies, plan("a"), FILE_ADVICE
    )
    do = f"no HTTP check in backend nodes: add 'option httpchk GET PATH' {PAGE}"
    do += ", and 'http-check send hdr Host NAME' if the application accepts only its own host names"
    assert found == (do if is_named else "")


def template_note(renderer: Renderer) -> str:
    return health_check_note(rendered_backends(renderer, plan("a")), plan("a"), SETTINGS_ADVICE)


def test_advice_for_the_template_names_the_health_check_setting() -> None:
    config = RenderConfig(frontends=(Frontend(backend="nodes"),))
    note = template_note(Renderer(config))
    assert note.startswith("no HTTP check in backend nodes: in [lb.backend.NAME], set health_check to")
    assert "health_check_host" in note
    assert "run 'gossip-lb check'" in note
    asking = RenderConfig(frontends=(Frontend(backend="nodes"),), health_check="GET /health")
    assert template_note(Renderer(asking)) == ""
    assert template_note(Renderer(config, default_template().replace("mode http", "mode tcp"))) == ""


def test_template_with_conditional_backends_gets_no_advice() -> None:
    config = RenderConfig(frontends=(Frontend(backend="nodes"),))
    template = default_template().replace(
        "backend {{ backend.name }}\n", ".if defined(X)\nbackend {{ backend.name }}\n"
    )
    assert template_note(Renderer(config, template + ".endif\n")) == ""


def test_backend_that_the_template_lacks_gets_no_note() -> None:
    config = RenderConfig(frontends=(Frontend("http", (":80",), "nodes"),))
    template = "global\n    setenv LB_DIGEST {{ digest }}\nbackend other\n    mode http\n"
    assert template_note(Renderer(config, template)) == ""


def test_idle_connections_must_not_outlive_a_stick_table_that_survives_reloads() -> None:
    sticky = ORDINARY.replace("balance roundrobin", "stick on src")
    with_peers = f"{sticky}\npeers local\n    peer lb 127.0.0.1:10000\n"
    assert "idle-close-on-response" in advice(sticky)[-1]
    assert "idle-close-on-response" not in advice(with_peers)[-1]

    def note(text, line):
        return stick_table_note(UserConfig(text.replace("mode http", f"mode http\n    {line}").encode()))

    assert note(with_peers, "option idle-close-on-response").startswith("frontend www: after a reload")
    assert not note(with_peers, "no option idle-close-on-response")
    assert not note(sticky, "option idle-close-on-response")
    assert not note(with_peers.replace("stick on src", "balance first"), "option idle-close-on-response")


def server_advice(*lines: str) -> list[str]:
    """Return the notes about options and sessions for a backend that has `lines` from its line 16."""
    found = advice(ORDINARY.replace("    balance roundrobin", "\n".join(f"    {line}" for line in lines)))
    return [note.removeprefix("backend nodes: ") for note in found if "server line" in note]


A, B = "server a 10.0.0.1:443", "server b 10.0.0.2:443"


@pytest.mark.parametrize(
    ("lines", "options"),
    [
        ((f"{A} check ssl verify none id 1", f"{B} verify none ssl id 2 check"), "ssl verify none"),
        ((f"{A} send-proxy weight 50", "server sorry 127.0.0.1:81 backup"), "send-proxy weight 50"),
        (("default-server ssl inter 2s", f"{A} ssl inter 5s resolvers dns"), "inter 5s"),
        ((f"{A} check port 81", f"{B} check port 81 disabled"), "port 81"),
    ],
)
def test_options_of_all_own_servers_are_printed_as_a_default_server_line(lines, options):
    advised = f"add 'default-server {options}' below line 17"
    assert server_advice(*lines) == [f"new servers can lose the options of your server lines: {advised}"]
    assert server_advice(*lines, f"default-server {options}") == []


def test_options_in_which_own_servers_differ_are_named():
    closed, shared, differing = server_advice(f"{A} ssl maxconn 5", f"{B} ssl maxconn 9 send-proxy")
    assert "gets no new servers, because the server lines differ in send-proxy" in closed
    assert "'default-server ssl'" in shared
    assert differing.startswith("your server lines differ in maxconn, send-proxy: ")


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (("cookie SRV insert", f"{A} cookie s1", B), "a member's cookie value is its node name"),
        (("balance source", A), "the hash depends"),
        (("stick on src", A), "the stick table"),
    ],
)
def test_check_warns_if_sessions_will_move(lines, reason):
    [note] = server_advice(*lines)
    assert note.startswith(f"removing a server line can move its sessions, because {reason}")


@pytest.mark.parametrize(
    "lines", [(f"{A} check", B), ("balance source",), ("cookie SRV insert dynamic", A), (f"{A} cookie s1",)]
)
def test_plain_server_lines_get_no_note_about_options_or_sessions(lines):
    assert server_advice(*lines) == []
