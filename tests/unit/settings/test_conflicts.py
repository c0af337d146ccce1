"""No part of the settings is dropped silently, and printed settings mean the same as their sources."""

import pytest

from gossip.agent.config.sources import load_config
from gossip.cli.main import run as run_gossip
from gossip.errors import ConfigError
from lb.cli import run as run_lb
from lb.haproxy.files.swap import MAX_CONFIG_BYTES
from lb.settings.loader import conflict_warnings, load_lb_config

TLS_FRONTEND = '[[lb.haproxy.frontends]]\nbinds = [":80", ":443 ssl crt /etc/site.pem"]\n'


@pytest.fixture
def toml(tmp_path):
    def write(text):
        (tmp_path / "settings.toml").write_text(text)
        return tmp_path / "settings.toml"

    return write


def test_repeated_service_gives_two_servers_in_every_source(toml):
    for config in (
        load_config({"services": ("web=8001", "web:8003/tcp")}, [], {}),
        load_config({}, [], {"GOSSIP_SERVICES": "web=8001,web=localhost:8003"}),
        load_config({}, [toml("[services]\nweb = [8001, 8003]")], {}),
        load_config({}, [toml('services = ["web=8001", "web=8003"]')], {}),
    ):
        assert config.tags == {"svc.web": "8001 8003"}


def test_later_source_still_overrides_a_service(toml):
    config = load_config({"services": ("web=8003",)}, [toml("[services]\nweb = 8001\napi = 8002")], {})
    assert config.tags == {"svc.web": "8003", "svc.api": "8002"}


@pytest.mark.parametrize("line", ["http = 8001", 'http = "8001"', 'profile = "10.0.0.1:80"', "docker = [80]"])
def test_service_may_have_the_name_of_a_setting(toml, line):
    assert list(load_config({}, [toml(f"[services]\n{line}")], {}).tags) == [f"svc.{line.split()[0]}"]


@pytest.mark.parametrize(
    "line",
    [
        'profile = "wan"',
        'http = "127.0.0.1:7374"',
        "protocol = 4",
        'rpc_auth = "1234"',
        'retry_join = "[::1]:1"',
    ],
)
def test_setting_appended_below_services_is_rejected(toml, line):
    with pytest.raises(ConfigError, match=r"move it above \[services\]"):
        load_config({}, [toml(f"[services]\nweb = 8001\n{line}")], {})


@pytest.mark.parametrize("address", ["fe80::1%eth0", "[FE80::1%2]:7946", "febf::1"])
@pytest.mark.parametrize("setting", ["bind", "http", "rpc_addr"])
def test_link_local_listen_address_is_rejected(setting, address):
    with pytest.raises(ConfigError, match="is a link-local address"):
        load_config({setting: address}, [], {})


@pytest.mark.parametrize(
    ("text", "variable", "value", "lost"),
    [
        (TLS_FRONTEND, "GOSSIP_LB_LISTEN", ":80", ":443"),
        ('[lb]\nlisten = [":80", ":443 ssl crt /etc/site.pem"]', "GOSSIP_LB_LISTEN", ":80", ":443"),
        ('[lb.routes]\n"a.example" = "a"', "GOSSIP_LB_ROUTES", "*=web", "a.example"),
    ],
)
def test_variable_that_replaces_part_of_the_file_is_reported(toml, text, variable, value, lost):
    assert conflict_warnings({}, toml(text), {}) == []
    (warning,) = conflict_warnings({}, toml(text), {variable: value})
    assert warning.startswith(f"environment variable {variable} replaces ")
    assert lost in warning


def test_flag_that_keeps_every_entry_of_the_file_is_not_reported(toml):
    assert conflict_warnings({"listen": (":80", ":81")}, toml('[lb]\nlisten = [":80"]'), {}) == []


def test_check_warns_that_listen_replaces_the_frontends(toml, tmp_path, capsys):
    sockets = [f"--master-socket={tmp_path}/m", f"--admin-socket={tmp_path}/a"]
    files = [f"--lb-config={toml(TLS_FRONTEND)}", f"--config-path={tmp_path}/haproxy.cfg"]
    run_lb(["check", "--listen=127.0.0.1:8080", *files, *sockets])
    assert capsys.readouterr().out.startswith("WARN  --listen replaces [[lb.haproxy.frontends]]")


@pytest.mark.parametrize(
    ("flags", "permits_edits"), [([], False), (["--route=/api=api"], False), (["--backend=web"], True)]
)
def test_printed_settings_permit_edits_only_if_the_flags_did(toml, capsys, flags, permits_edits):
    assert run_lb(["run", *flags, "--print-config"]) == 0
    printed = capsys.readouterr().out.partition("# --lb-config")[2]
    assert load_lb_config({}, toml(printed), {}).names_backend is permits_edits


def test_printed_settings_with_a_tags_file_can_be_loaded(toml, tmp_path, capsys):
    (tmp_path / "tags.json").write_text('{"zone": "a"}')
    assert (
        run_gossip(["agent", f"--tags-file={tmp_path}/tags.json", "--service=web=80", "--print-config"]) == 0
    )
    assert load_config({}, [toml(capsys.readouterr().out)], {}).tags == {"zone": "a", "svc.web": "80"}


def test_user_managed_config_as_template_may_be_as_large_as_haproxy_cfg(tmp_path):
    path = tmp_path / "mine.cfg"
    path.write_bytes(b"backend web\n#".ljust(MAX_CONFIG_BYTES))
    assert load_lb_config({"template": str(path)}, None, {}).read_plain_template()
    path.write_bytes(b"backend web\n#".ljust(MAX_CONFIG_BYTES + 1))
    with pytest.raises(ConfigError, match=f"longer than {MAX_CONFIG_BYTES} bytes"):
        load_lb_config({"template": str(path)}, None, {})
