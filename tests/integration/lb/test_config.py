"""The load balancer's settings: their sources, their precedence, and one-line errors."""

import shlex
from pathlib import Path

import pytest

from gossip.errors import ConfigError
from lb.haproxy.render.render_config import MAX_SOCKET_PATH
from lb.settings.config import LbConfig
from lb.settings.loader import load_haproxy_access, load_lb_config
from lb.site.host_facts import render_for_host, validator_of


def load(text: str = "", tmp_path: Path | None = None, environ=None, **flags: object) -> LbConfig:
    path = None
    if tmp_path is not None:
        path = tmp_path / "lb.toml"
        path.write_text(text)
    return load_lb_config(flags, path, environ or {})


def test_defaults_match_the_documentation() -> None:
    config = load()
    assert config.target == Path("/etc/haproxy/haproxy.cfg")
    assert config.sockets.state_file == Path("/etc/haproxy/.lb.state")
    assert validator_of(config).command == ("haproxy", "-c", "-f", "{file}")
    assert config.deployment.min_reload_interval == 5
    assert config.settle.quiet == 0.5
    assert config.render.stats_bind == "127.0.0.1:8404"
    assert not config.plan().allow_loopback
    assert config.read_template() is None


def test_later_sources_win(tmp_path: Path) -> None:
    text = """
        [lb]
        config_path = "/a/haproxy.cfg"
        min_reload_interval = "7s"
        arrive_quiet = 0.25
        backends = ["web", "api"]
        [lb.haproxy]
        timeout_connect = "100ms"
        [[lb.haproxy.frontends]]
        name = "api"
        binds = ["127.0.0.1:81"]
        backend = "api"
    """
    environ = {"GOSSIP_LB_CONFIG_PATH": "/b/haproxy.cfg", "GOSSIP_LB_MAX_OLD_WORKERS": "7", "OTHER": "x"}
    config = load(text, tmp_path, environ, config_path="/c/haproxy.cfg", template=None, listen=())
    assert config.target == Path("/c/haproxy.cfg")
    assert config.max_old_workers == 7
    assert (config.min_reload_interval, config.settle.quiet) == (7, 0.25)
    assert config.render.timeout_connect == "100ms"
    assert config.render.frontends[0].binds == ("127.0.0.1:81",)
    assert load(text, tmp_path, environ).target == Path("/b/haproxy.cfg")


def test_lists_in_the_environment_are_separated_by_commas() -> None:
    config = load(environ={"GOSSIP_LB_LISTEN": "127.0.0.1:80, [::1]:80", "GOSSIP_LB_START_HAPROXY": "true"})
    assert config.render.frontends[0].binds == ("127.0.0.1:80", "[::1]:80")
    assert config.start_haproxy


def test_listen_makes_one_frontend_for_the_first_backend() -> None:
    frontends = load(listen=("*:80",), backends=("api", "web")).render.frontends
    assert [(f.name, f.binds, f.backend) for f in frontends] == [("http", ("*:80",), "api")]


def test_without_a_frontend_requests_go_to_the_first_backend(tmp_path: Path) -> None:
    (frontend,) = load('[lb]\nbackends = ["api", "web"]', tmp_path).render.frontends
    assert (frontend.binds, frontend.backend) == (("*:80",), "api")


def test_frontend_with_an_unknown_backend_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="frontend x uses the unknown backend 'web': the backends are api"):
        load('[lb]\nbackends = ["api"]\n[[lb.haproxy.frontends]]\nname = "x"', tmp_path)


ROUTES = {"shop.example.com": "shop", "shop.example.com/api": "api", "*": "web"}


def test_routes_have_the_same_form_as_other_tables_in_every_source(tmp_path: Path) -> None:
    pairs = [f"{route}={backend}" for route, backend in ROUTES.items()]
    lines = "".join(f'"{route}" = "{backend}"\n' for route, backend in ROUTES.items())
    for config in (
        load(f"[lb.routes]\n{lines}", tmp_path),
        load(environ={"GOSSIP_LB_ROUTES": ",".join(pairs)}),
        load(routes=pairs),
    ):
        assert config.routes == ROUTES


def test_backends_follow_from_the_routes_unless_they_are_given() -> None:
    assert load(routes=ROUTES).backends == ("web", "api", "shop")
    assert not load(routes=ROUTES).names_backend
    given = load(routes=ROUTES, backends=("api", "web", "shop", "spare"))
    assert given.backends == ("api", "web", "shop", "spare")
    assert [frontend.backend for frontend in given.render.frontends] == ["web"]
    with pytest.raises(ConfigError, match=r"'shop\.example\.com' leads to 'shop', which is not in backends"):
        load(routes=ROUTES, backends=("api", "web"))


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('[lb.routes]\nshop.example.com = "shop"', r'in quotes: "shop\.…"'),
        ("[lb.haproxy]\nroutes = []", r"set routes in \[lb\]"),
        ('[lb.routes]\n"*" = "web 1"', "backend 'web 1'"),
        (
            '[lb.routes]\n"*" = "a"\n[[lb.haproxy.frontends]]\nbackend = "b"',
            "routes apply to all frontends",
        ),
    ],
)
def test_invalid_routes_are_rejected(tmp_path: Path, text: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        load(text, tmp_path)


def test_empty_stats_bind_turns_the_page_off() -> None:
    assert load(stats_bind="").render.stats_bind is None


def test_validation_uses_the_binary_that_is_started() -> None:
    assert validator_of(load(haproxy_binary="/opt/haproxy")).command[0] == "/opt/haproxy"
    assert validator_of(load(validate_command=("check", "{file}"))).command == ("check", "{file}")


@pytest.mark.parametrize("command", ["sh -c 'haproxy -c -f {file}'", "sh -c 'a, b' {file}"])
def test_validation_command_is_split_alike_from_every_source(tmp_path: Path, command: str) -> None:
    file = tmp_path / "lb.toml"
    file.write_text(f'[lb]\nvalidate_command = "{command}"\n')
    sources = (
        load(validate_command=command),
        load(environ={"GOSSIP_LB_VALIDATE_COMMAND": command}),
        load_lb_config({}, file, {}),
    )
    assert {validator_of(config).command for config in sources} == {tuple(shlex.split(command))}


def test_validation_command_with_an_unclosed_quote_is_rejected() -> None:
    with pytest.raises(
        ConfigError, match=r"environment variable GOSSIP_LB_VALIDATE_COMMAND: .*no closing quotation"
    ):
        load(environ={"GOSSIP_LB_VALIDATE_COMMAND": "sh -c '{file}"})


def test_misspelt_variable_is_rejected_with_a_suggestion() -> None:
    with pytest.raises(
        ConfigError, match=r"GOSSIP_LB_LISTENN sets nothing \(did you mean GOSSIP_LB_LISTEN\?\)"
    ):
        load(environ={"GOSSIP_LB_LISTENN": ":80"})
    load(
        environ={"GOSSIP_LB_PORT": "tcp://10.0.0.1:80", "GOSSIP_LB_PORT_80_TCP": "x"}
    )  # Kubernetes sets variables like this


def test_on_foreign_edit_accepts_only_restore_and_hold() -> None:
    assert load(on_foreign_edit="hold").deployment.on_foreign_edit == "hold"
    with pytest.raises(ConfigError, match="--on-foreign-edit: expected one of restore, hold, got 'ask'"):
        load(on_foreign_edit="ask")


def test_template_is_read(tmp_path: Path) -> None:
    (tmp_path / "t.j2").write_text("hello")
    assert load(template=str(tmp_path / "t.j2")).read_template() == "hello"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[lb]\nconfig_pat = 1", "unknown key 'config_pat' in [lb] (did you mean config_path?)"),
        ("[lb]\nconfig_path = 1", "lb.config_path: expected a string, got 1"),
        ('[lb]\nconfig_path = "/"', "config_path /: this is a directory: give the path of a file"),
        ("[lb]\nmin_servers = 'x'", "lb.min_servers: expected a whole number, got 'x'"),
        ("[lb]\nreload_timeout = 'soon'", "expected a duration such as 5s or 1m30s, got 'soon'"),
        ("[lb.haproxy]\nbalanc = 'x'", "lb.haproxy: unknown key 'balanc'"),
        ("[lb.haproxy]\nbalance = 'source'", "balance 'source': use one of"),
        ("[lb.haproxy]\nadmin_socket = '/x'", "set admin_socket in [lb], not in [lb.haproxy]"),
        ("role = 'x'\n[lb]", "role is a setting of the load balancer: move it below [lb]"),
        ("lb = 1", "lb must be a table: write [lb]"),
        ("[lb", "is not valid TOML"),
    ],
)
def test_error_in_a_file_is_one_line_that_names_file_and_key(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(text, tmp_path)
    assert message in str(caught.value)
    assert "\n" not in str(caught.value)


def test_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"cannot read configuration .*lb.toml: no such file"):
        load_lb_config({}, tmp_path / "lb.toml", {})


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"master_socket": "m.sock"}, "master_socket 'm.sock': use an absolute path"),
        ({"master_socket": "/" + "m" * MAX_SOCKET_PATH}, "of at most 91 bytes"),
        ({"admin_socket": "a.sock"}, "admin_socket 'a.sock'"),
        ({"admin_socket": "/a b"}, "admin_socket '/a b'"),
        ({"validate_command": ("true",)}, "it needs {file}"),
        ({"runtime_timeout": "0s"}, "runtime_timeout: expected more than 0s, got 0s"),
        ({"max_old_workers": 0}, "max_old_workers: expected at least 1, got 0"),
        ({"min_servers": 0}, "min_servers: expected at least 1, got 0"),
        ({"template": "/no/such/template"}, "cannot read template /no/such/template: no such file"),
        ({"listen": ("80",)}, "bind '80': write it like"),
        ({"stats_bind": "0.0.0.0:80"}, "the page has no password"),
        ({"backends": ("a$b",)}, "backend 'a$b'"),
        ({"role": "*"}, "role '*': wildcards are not supported"),
        ({"allowed_networks": ("10.0.0.1/8",)}, "allowed network '10.0.0.1/8'"),
    ],
)
def test_invalid_value_is_rejected(flags: dict[str, object], message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(**flags)
    assert message in str(caught.value)


def test_longest_socket_path_is_accepted() -> None:
    load(master_socket="/" + "m" * (MAX_SOCKET_PATH - 1))


def test_non_utf8_template_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "t.j2").write_bytes(b"\xff")
    with pytest.raises(ConfigError, match="is not UTF-8 text"):
        load(template=str(tmp_path / "t.j2"))


def test_frontend_without_binds_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="frontend x has no binds"):
        load("[[lb.haproxy.frontends]]\nname = 'x'\nbinds = []", tmp_path)


def test_wrong_value_in_the_environment_names_the_environment() -> None:
    with pytest.raises(
        ConfigError, match=r"^environment variable GOSSIP_LB_MIN_SERVERS: expected a whole number, got 'x'$"
    ):
        load(environ={"GOSSIP_LB_MIN_SERVERS": "x"})


def test_state_files_are_next_to_the_target_of_a_linked_configuration(tmp_path: Path) -> None:
    store, etc = tmp_path / "store", tmp_path / "etc"
    for folder in (store, etc):
        folder.mkdir()
    (store / "haproxy.cfg").write_text("global\n")
    (etc / "haproxy.cfg").symlink_to("../store/haproxy.cfg")
    (store / ".lb.carried").write_text('{"global_lines": ["maxconn 1234"]}')
    config = load(config_path=str(etc / "haproxy.cfg"))
    assert config.target == store / "haproxy.cfg"
    assert config.sockets.state_file.parent == config.peer_cache_file.parent == store
    assert render_for_host(config).global_lines == ("maxconn 1234",)
    assert config.beside(".lb.haproxy") == store / ".lb.haproxy"
    (etc / ".lb.haproxy").touch()  # left by an earlier release, whose HAProxy must remain stoppable
    assert config.beside(".lb.haproxy") == etc / ".lb.haproxy"


def test_carried_numeric_uid_suppresses_the_default_user(tmp_path: Path) -> None:
    (tmp_path / ".lb.carried").write_text('{"global_lines": ["uid 99", "gid 99"]}')
    config = load(config_path=str(tmp_path / "haproxy.cfg"), start_haproxy=True)
    assert (render_for_host(config).user, render_for_host(config).group) == (None, None)


def test_min_servers_reaches_the_policy() -> None:
    assert load_lb_config({}, None, {"GOSSIP_LB_MIN_SERVERS": "2"}).settle.min_backends == 2


@pytest.mark.parametrize(
    ("key", "advice"),
    [
        ("min_backends", "use the setting min_servers"),
        ("arrive_calm", "delete it"),
        ("join_wait", "delete it"),
    ],
)
def test_removed_setting_is_rejected_with_advice(tmp_path: Path, key: str, advice: str) -> None:
    file, variable = tmp_path / "lb.toml", f"GOSSIP_LB_{key.upper()}"
    file.write_text(f"[lb]\n{key} = 2\n")
    with pytest.raises(ConfigError, match=f"lb.toml: {key} has been .*: {advice}$"):
        load_lb_config({}, file, {})
    with pytest.raises(ConfigError, match=f"^environment variable {variable} has been .*: {advice}$"):
        load_lb_config({}, None, {variable: "2"})
    assert load_lb_config({}, None, {variable: ""}) == load_lb_config({}, None, {})


def test_command_that_only_reaches_haproxy_rejects_the_root_directory_as_config_path() -> None:
    with pytest.raises(ConfigError, match="config_path /: this is a directory"):
        load_haproxy_access({"config_path": "/"}, None, {})
