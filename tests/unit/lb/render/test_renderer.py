import pytest

from gossip.errors import ConfigError
from lb.haproxy.config.parser import BLANK_DIGEST, file_digest, find_digest
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.values import MAX_CARRIED_LINES, MAX_LINE
from lb.policy.plan import PlanConfig, Registration, make_plan

CONFIG = PlanConfig(backends=("web", "api"))
REGISTRATIONS = [
    Registration("web", "web-1", "10.0.0.1", 80, 100),
    Registration("web", "wéb;2", "fd00::1", 8080, 0),
    Registration("api", "api-1", "10.0.0.1", 81, 256),
]
PLAN = make_plan(REGISTRATIONS, CONFIG).plan
HEAD = "setenv LB_DIGEST {{ digest }}\n"


def render(template=None, plan=PLAN, **settings):
    return Renderer(RenderConfig(**settings), template).render(plan)


def lines(rendered):
    return rendered.decode().split("\n")


def test_each_server_is_one_line_with_name_address_id_and_weight():
    text = lines(render())
    assert [line for line in text if line.startswith("    server ")] == [
        "    server api-1 10.0.0.1:81 id 2038504307 weight 256 check",
        "    server w-b-2-1e8931cd [fd00::1]:8080 id 512307661 weight 0 check",
        "    server web-1 10.0.0.1:80 id 1148295930 weight 100 check",
    ]


def test_the_same_plan_gives_the_same_bytes():
    shuffled = make_plan(reversed(REGISTRATIONS), CONFIG).plan
    assert render() == render(plan=shuffled)


def test_the_file_ends_in_a_newline():
    assert render().endswith(b"check\n")


def test_the_digest_in_the_file_is_that_of_the_file_with_its_digests_blanked():
    rendered = render()
    assert file_digest(rendered) == find_digest(rendered)[1]
    assert rendered.decode().count(file_digest(rendered)) == 2
    assert BLANK_DIGEST.encode() not in rendered


def test_truncated_file_does_not_match_its_digest():
    content = render()
    for end in range(len(content)):
        assert find_digest(content[:end])[1] in (None, find_digest(content)[1])
        assert find_digest(content[:end])[1] != file_digest(content[:end])


def test_the_backends_digest_is_the_plans_and_does_not_depend_on_the_template():
    built_in, custom = render(), render(HEAD + "# backends {{ backends_digest }}\n")
    assert f"# backends {PLAN.digest}".encode() in built_in
    assert f"# backends {PLAN.digest}".encode() in custom
    assert file_digest(built_in) != file_digest(custom)


@pytest.mark.parametrize(
    "line",
    [
        "hard-stop-after 5m",
        "option idle-close-on-response",
        "timeout http-keep-alive 10s",
        "timeout connect 4s",
        "timeout server 50s",
        "timeout check 2s",
        "srvtcpka-cnt 19",
        "retries 3",
        "option redispatch 1",
        "retry-on conn-failure empty-response",
        "http-request disable-l7-retry unless idempotent",
        "default-server inter 2s fastinter 50ms downinter 500ms fall 5 rise 1 observe layer4 error-limit 1 "
        "on-error fastinter",
        "server-state-file /var/lib/gossip-lb/server-state",
        "load-server-state-from-file global",
        "stats socket /run/haproxy/admin.sock mode 660 level admin expose-fd listeners",
        "bind 127.0.0.1:8404",
    ],
)
def test_the_template_ships_every_default(line):
    assert f"    {line}" in lines(render())


def test_the_stats_page_gives_no_admin_rights():
    assert b"stats admin" not in render()


def test_the_stats_page_can_be_switched_off():
    assert b"frontend stats" not in render(stats_bind=None)


def test_settings_reach_the_file():
    text = lines(
        render(
            frontends=(Frontend("http", ("*:80", "[::]:80", ":81"), "web"), Frontend("api", (), "api")),
            admin_socket="/tmp/a.sock",
            user="haproxy",
            group="haproxy",
            balance="leastconn",
            timeout_server="1m",
            retry_non_idempotent=True,
        )
    )
    for line in ("bind *:80", "bind [::]:80", "bind :81", "default_backend api", "user haproxy"):
        assert f"    {line}" in text
    assert {"    group haproxy", "    balance leastconn", "    timeout server 1m"} <= set(text)
    assert not any("disable-l7-retry" in line for line in text)


def test_stats_password_is_written_literally():
    text = lines(render(stats_bind="*:8404", stats_auth='ops:a b"$HOME#:'))
    assert "    user ops insecure-password 'a b\"$HOME#:'" in text
    assert "    http-request auth realm stats unless { http_auth(stats) }" in text


def test_bind_line_accepts_haproxy_options():
    bind = ":443 ssl crt /etc/ssl/site.pem alpn h2,http/1.1"
    assert f"    bind {bind}" in lines(render(frontends=(Frontend(binds=(bind,)),)))


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"stats_bind": "*:8404"}, "stats_bind '*:8404': the page has no password, use 127.0.0.1:PORT"),
        ({"stats_bind": "10.0.0.1:80"}, "stats_bind '10.0.0.1:80': the page has no password"),
        ({"stats_bind": "127.0.0.1"}, "stats_bind '127.0.0.1': the page has no password"),
        ({"stats_bind": "127.0.0.1:0"}, "stats_bind '127.0.0.1:0': the page has no password"),
        ({"admin_socket": "a.sock"}, "admin_socket 'a.sock': use an absolute path of at most 91 letters"),
        ({"admin_socket": "/" + "x" * 91}, "use an absolute path of at most 91 letters"),
        ({"state_file": "/a b"}, "state_file '/a b': use an absolute path"),
        ({"state_file": "/" + "x" * 1000}, "use an absolute path of at most 1000 letters"),
        ({"user": "a b"}, "user 'a b': use 1-63 letters"),
        ({"group": "$HOME"}, "group '$HOME': use 1-63 letters"),
        ({"balance": "source"}, "balance 'source': use one of roundrobin, leastconn, first, random"),
        ({"timeout_connect": "5"}, "timeout_connect '5': write it like 500ms, 30s or 5m"),
        ({"hard_stop_after": "0s"}, "hard_stop_after '0s': write it like 500ms, 30s or 5m"),
        ({"frontends": (Frontend("a b"),)}, "frontend 'a b': use 1-63 letters"),
        ({"frontends": (Frontend("stats"),)}, "frontends stats: each needs its own name, and not 'stats'"),
        ({"frontends": (Frontend(), Frontend())}, "frontends http, http: each needs its own name"),
        ({"frontends": (Frontend(binds=("80",)),)}, "bind '80': write it like *:80"),
        ({"frontends": (Frontend(binds=("*:65536",)),)}, "bind '*:65536': write it like *:80"),
        ({"frontends": (Frontend(binds=("1.2.3:80",)),)}, "bind '1.2.3:80': write it like *:80"),
        ({"frontends": (Frontend(binds=("*:80 ssl\nbind :81",)),)}, "bind '*:80 ssl\\nbind :81': write it"),
        ({"frontends": (Frontend(binds=("*:80 ssl # x",)),)}, "bind '*:80 ssl # x': write it like *:80"),
        ({"stats_bind": "8404", "stats_auth": "ops:x"}, "stats_bind '8404': write it like *:8404"),
        ({"stats_auth": "ops"}, "stats_auth: write it like USER:PASSWORD"),
        ({"stats_auth": "a b:x"}, "stats_auth: write it like USER:PASSWORD"),
        ({"stats_auth": "ops:it's"}, "stats_auth: write it like USER:PASSWORD, without ' in the password"),
        ({"health_check": "healthz"}, "health_check 'healthz': write it like '/healthz' or 'GET /healthz'"),
        ({"health_check": "GET / #"}, "health_check 'GET / #': write it like"),
        ({"sticky_cookie": "a b"}, "sticky_cookie 'a b': use 1-63 letters"),
    ],
)
def test_invalid_setting_gives_a_one_line_error(settings, message):
    with pytest.raises(ConfigError) as caught:
        RenderConfig(**settings)
    assert message in str(caught.value)
    assert "\n" not in str(caught.value)


def test_the_longest_paths_are_accepted():
    RenderConfig(admin_socket="/" + "x" * 90, state_file="/" + "x" * 999, stats_bind="[::1]:8404")


def test_frontend_with_an_unknown_backend_is_reported():
    with pytest.raises(
        ConfigError, match="frontend http uses the unknown backend 'db': the backends are api, web"
    ):
        render(frontends=(Frontend(backend="db"),))


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("\n{% for", "cannot read the template: line 2: "),
        (HEAD + "{{ nothing }}\n", "cannot render the template: 'nothing' is undefined (line 2)"),
        (HEAD + "{{ config.nothing }}\n", "has no attribute 'nothing' (line 2)"),
        (HEAD + "{{ ''.__class__.__mro__ }}\n", "is unsafe. (line 2)"),
        (HEAD + "{{ 1 / 0 }}\n", "division by zero (line 2)"),
        (
            HEAD + "{% for s in backends[0].servers %}{{ s.member }}{% endfor %}\n",
            "has no attribute 'member' (line 2)",
        ),
        (HEAD + "{% include 'x' %}\n", "cannot render the template: no loader"),
        (HEAD + "{{ 'a b' }}\n", "'a b' may not be printed"),
        (HEAD + "{{ 1.5 }}\n", "1.5 may not be printed"),
        (HEAD + "{{ none }}\n", "None may not be printed"),
        (HEAD + "{{ true }}\n", "True may not be printed"),
        (HEAD + "{{ '' }}\n", "'' may not be printed"),
        (HEAD + "{{ '\\n'|safe }}\n", r"Markup('\n') may not be printed"),
        ("global\n", "it needs exactly one line 'setenv LB_DIGEST {{ digest }}'"),
        (HEAD + HEAD, "it needs exactly one line 'setenv LB_DIGEST {{ digest }}'"),
    ],
)
def test_invalid_template_expression_is_rejected_with_its_line_number(template, message):
    with pytest.raises(ConfigError) as caught:
        render(template)
    assert message in str(caught.value)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize("bad", [*"\"'\\#$ {};%&|<>()`!?^\n\r\t\0", "é", "\udcff", "²", "\u2028"])
def test_no_expression_can_print_a_haproxy_metacharacter(bad):
    with pytest.raises(ConfigError, match="may not be printed"):
        render(HEAD + "{{ " + ascii("a" + bad) + " }}\n")


def test_safe_filter_lets_a_template_print_arbitrary_text():
    assert b"\nlog stdout format raw\n" in render(HEAD + "{{ 'log stdout format raw'|safe }}\n")


def test_log_goes_to_standard_output_by_default():
    assert "    log stdout format raw local0 notice" in lines(render())
    assert "    log /dev/log local0" in lines(render(log="/dev/log local0"))
    assert [line for line in lines(render(log="")) if "log" in line] == []


@pytest.mark.parametrize("field", ["global_lines", "defaults_lines"])
@pytest.mark.parametrize(
    "line",
    [
        "",
        "# comment",
        "a\nb",
        "x" * (MAX_LINE + 1),
        "frontend f",
        "daemon",
        "master-worker",
        "setenv LB_DIGEST 1",
    ],
)
def test_extra_line_that_would_affect_other_lines_is_rejected(field, line):
    with pytest.raises(ConfigError, match=field):
        RenderConfig(**{field: (line,)})


@pytest.mark.parametrize("excess", [0, 1])
def test_number_of_extra_lines_is_limited(excess):
    lines = ("maxconn " + "9" * (MAX_LINE - 8),) * (MAX_CARRIED_LINES + excess)
    if excess:
        with pytest.raises(ConfigError, match="exceed the limit of 500"):
            RenderConfig(global_lines=lines)
    else:
        RenderConfig(global_lines=lines)


@pytest.mark.parametrize("log", ["a  b", "stdout;", "$X", " x"])
def test_unsafe_log_setting_is_rejected(log):
    with pytest.raises(ConfigError, match="write it like"):
        RenderConfig(log=log)


def test_no_frontend_shares_its_name_with_a_backend():
    config = RenderConfig(
        frontends=(Frontend("web", (":80",), "web"), Frontend("web-in-in", (":81",), "web-in"))
    )
    plan = make_plan([], PlanConfig(backends=("web", "web-in", "stats"))).plan
    text = Renderer(config).render(plan).decode()
    names = [line.split()[1] for line in text.splitlines() if line.startswith(("frontend", "backend"))]
    assert names == ["web-in-in-in", "web-in-in", "stats-in", "stats", "web", "web-in"]


@pytest.mark.parametrize(("value", "is_printed"), [("30s", False), ("60s", True)])
def test_close_spread_time_is_written_only_if_configured(value, is_printed):
    content = Renderer(RenderConfig(close_spread_time=value)).render(PLAN)
    assert (b"close-spread-time" in content) == is_printed
