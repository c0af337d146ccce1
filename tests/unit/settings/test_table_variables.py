"""The keys of [lb.haproxy], [lb.https] and [lb.backend.NAME] as environment variables."""

import pytest

from gossip.errors import ConfigError
from gossip.settings.dump import explain
from lb.settings.loader import conflict_warnings, explained_lb_config, load_haproxy_access, load_lb_config
from lb.settings.table_variables import table_keys

SAMPLES = {
    bool: ("no", "false"),
    int: ("444", "444"),
    "basic_auth": "me:a, b:c",
    "basic_auth_paths": "/admin",
    "balance": "leastconn",
    "certificates": "/certificates",
    "acme_account": "/account.key",
    "acme_thumbprint": "A" * 43,
    "health_check": "GET /ready",
    "maintenance_page": "/page.html",
    "max_unavailable": "50%",
    "listen": "127.0.0.1:8443",
    "tcp_listen": "127.0.0.1:6379",
}
"""A value for a variable and for a file. All other keys accept a text that looks like a duration."""
KEYS = [key for key in table_keys(["api"]) if not key.is_file_only]


@pytest.fixture
def toml(tmp_path):
    def write(text):
        (tmp_path / "lb.toml").write_text(text)
        return tmp_path / "lb.toml"

    return write


def variables(**values):
    return {f"GOSSIP_LB_{name}": value for name, value in values.items()}


def load(file=None, **values):
    return load_lb_config({}, file, variables(**values))


@pytest.mark.parametrize("key", KEYS, ids=lambda key: key.variable)
def test_variable_means_the_same_as_its_key_in_a_file(key, toml):
    text = SAMPLES.get(key.path[-1], "7s")
    text, literal = SAMPLES.get(key.item.kind, (text, f'"{text}"'))
    site = variables(BACKENDS="web,api", ROUTES="example.com=web", ACME_EMAIL="ops@example.com")
    if key.path[-1] == "basic_auth_paths":
        site |= variables(BACKEND_API_BASIC_AUTH="me:secret")
    from_variable = load_lb_config({}, None, site | {key.variable: text})
    assert from_variable == load_lb_config({}, toml(f"lb.{'.'.join(key.path)} = {literal}"), site)
    assert not [
        each for each in conflict_warnings({}, None, site | {key.variable: text}) if "nothing" in each
    ]


def test_variable_replaces_only_its_own_key_of_the_file(toml):
    file = toml(
        '[lb.haproxy]\nbalance = "first"\ntimeout_server = "9s"\n'
        '[lb.backend.web]\neject = true\nsticky_cookie = "OWN"'
    )
    config = load(file, BALANCE="random", STICKY_COOKIE="SRV", BACKEND_WEB_TIMEOUT_CONNECT="1s")
    web = config.render.settings_of("web")
    assert (config.haproxy.balance, config.haproxy.timeout_server) == ("random", "9s")
    assert (web.eject, web.sticky_cookie, web.timeout_connect) == (True, "OWN", "1s")


def test_table_is_validated_with_the_keys_of_both_sources(toml):
    file = toml("[lb.https]\nhsts_include_subdomains = true")
    assert load(file, HTTPS_CERTIFICATES="/certificates", HTTPS_HSTS_MAX_AGE="1d").https.hsts_max_age == "1d"


def test_released_variables_keep_their_meaning():
    config = load(
        HEALTH_CHECK="/ready", STATS_BIND="", BACKEND="a,b", BACKEND_TAG="pool", WAIT_FOR_SERVER="9s"
    )
    assert (config.health_check, config.stats_bind, config.wait_for_server) == ("/ready", "", "9s")
    assert (config.backends, config.backend_tag) == (("a", "b"), "pool")
    assert (config.haproxy.written_keys, config.backend) == ((), {})


@pytest.mark.parametrize("empty", ["", " ", '""'])
def test_empty_variable_is_not_set(toml, empty):
    file = toml('[lb.haproxy]\nsticky_cookie = "SRV"')
    assert load(file, STICKY_COOKIE=empty, HTTPS_REDIRECT=empty, BACKEND_WEB_HEALTH_CHECK=empty) == load(file)


@pytest.mark.parametrize("name", ["my-shop", "my.shop", "my_shop", "My-Shop"])
def test_backend_name_is_written_in_upper_case_with_underscores(name, toml):
    sticky = variables(BACKEND_MY_SHOP_STICKY_COOKIE="SRV")
    for config in (
        load_lb_config({}, None, sticky | variables(ROUTES=f"*={name}")),
        load_lb_config({"backends": (name,)}, None, sticky),
        load_lb_config({}, toml(f'[lb]\nbackends = ["{name}"]'), sticky),
    ):
        assert {name: table.sticky_cookie for name, table in config.backend.items()} == {name: "SRV"}


def test_backend_name_may_end_like_the_beginning_of_a_key():
    config = load(
        BACKENDS="web,web-health", BACKEND_WEB_HEALTH_CHECK="/a", BACKEND_WEB_HEALTH_HEALTH_CHECK="/b"
    )
    assert (config.backend["web"].health_check, config.backend["web-health"].health_check) == ("/a", "/b")


def test_variable_can_name_a_tcp_service_of_the_file(toml):
    config = load(toml('[lb.backend.redis]\ntcp_listen = ":6379"'), BACKEND_REDIS_BALANCE="first")
    assert (config.backends, config.backend["redis"].balance) == (("web", "redis"), "first")


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"LISTENN": ":80"}, "did you mean GOSSIP_LB_LISTEN?"),
        ({"STICKY_COOKY": "SRV"}, "did you mean GOSSIP_LB_STICKY_COOKIE?"),
        ({"BACKEND_web_BALANCE": "first"}, "did you mean GOSSIP_LB_BACKEND_WEB_BALANCE?"),
        ({"BACKEND_WEB_BALLANCE": "first"}, "did you mean GOSSIP_LB_BACKEND_WEB_BALANCE?"),
        ({"ACME_EAB_HMAC_KEY": "secret"}, "did you mean GOSSIP_LB_ACME_EAB_KEY?"),
        ({"BALANCE": "fair"}, "environment variable GOSSIP_LB_BALANCE: balance 'fair': use one of"),
        ({"BACKEND_WEB_EJECT": "maybe"}, "GOSSIP_LB_BACKEND_WEB_EJECT: expected true or false, got 'maybe'"),
        ({"HTTPS_REDIRECT_PORT": "x"}, "GOSSIP_LB_HTTPS_REDIRECT_PORT: expected a whole number"),
        ({"HTTPS_REDIRECT": "no"}, "GOSSIP_LB_HTTPS_REDIRECT: certificates is missing"),
        ({"STICKY_COOKIE": "SRV # why"}, "ends in a comment"),
        ({"LOG": "stdout\nglobal"}, "GOSSIP_LB_LOG: log "),
    ],
)
def test_mistake_is_one_line_that_names_the_variable(values, message):
    with pytest.raises(ConfigError) as raised:
        load(**values)
    assert message in str(raised.value)
    assert "\n" not in str(raised.value)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"BACKEND_API_BALANCE": "first"}, "names no backend: use one of web, a-b, a.b as NAME"),
        ({"BACKEND_A_B_EJECT": "yes"}, "fits the backends a-b and a.b"),
        ({"LOGS": "/var/log"}, "GOSSIP_LB_LOGS sets nothing here"),
        ({"IMAGE": "gossip-haproxy"}, "GOSSIP_LB_IMAGE sets nothing here"),
        ({"GLOBAL_LINES": "maxconn 5 # why"}, "set global_lines in [lb.haproxy]"),
    ],
)
def test_unused_variable_that_is_no_typo_gets_only_a_warning(values, message):
    site = variables(BACKENDS="web,a-b,a.b")
    environ = site | variables(**values)
    assert load_lb_config({}, None, environ) == load_lb_config({}, None, site)
    assert load_haproxy_access({}, None, environ) == load_haproxy_access({}, None, site)
    (warning,) = conflict_warnings({}, None, environ)
    assert message in warning


@pytest.mark.parametrize(
    "name",
    [
        "SERVICE_PORT_HTTPS",
        "HTTPS_PORT_443_TCP_ADDR",
        "BACKEND_WEB_SERVICE_HOST",
        "ENV_GOSSIP_LB_BACKEND_WEB_HEALTH_CHECK_INTERVAL",  # a Docker link to a container named gossip-lb
    ],
)
def test_variable_that_kubernetes_or_docker_injects_is_no_typo(name):
    assert load(**{name: "1"}) == load()
    assert conflict_warnings({}, None, variables(**{name: "1"})) == []


def test_similar_backend_names_need_no_variables():
    assert load(BACKENDS="a-b,a.b").backends == ("a-b", "a.b")


@pytest.mark.parametrize("text", ["lb.haproxy = 1", "lb.backend.web = 1"])
def test_variable_does_not_hide_an_invalid_table(toml, text):
    with pytest.raises(ConfigError, match="expected"):
        load(toml(text), BALANCE="first", BACKEND_WEB_BALANCE="first")


def test_lines_and_internal_fields_have_no_variables():
    environ = variables(GLOBAL_LINES="maxconn 5", DIRECTORY="/", BACKEND_WEB_LINES="retries 1")
    assert load_lb_config({}, None, environ) == load()
    unknown, *lines = conflict_warnings({}, None, environ)
    assert "GOSSIP_LB_DIRECTORY sets nothing" in unknown
    assert [line.partition(": ")[2] for line in lines] == [
        "set global_lines in [lb.haproxy]",
        "set lines in [lb.backend.web]",
    ]


def test_variables_that_kubernetes_sets_for_a_service_are_ignored():
    assert load(HTTPS_PORT="tcp://10.0.0.1:443", HTTPS_SERVICE_HOST="10.0.0.1") == load()


def test_commands_that_need_only_haproxy_do_not_need_the_flags_that_name_backends():
    assert load_haproxy_access({}, None, variables(BACKEND_API_BALANCE="first")).backend == {}


def test_printed_settings_name_the_variable_and_mean_the_same(toml):
    merged = explained_lb_config({}, None, variables(BALANCE="first", BACKEND_WEB_EJECT="on"))
    lines = list(explain(merged))
    (haproxy,) = (line for line in lines if line.startswith("haproxy ="))
    assert haproxy.endswith("# environment variable GOSSIP_LB_BALANCE")
    assert load(toml("\n".join(["[lb]", *lines]))).render == merged.config.render
