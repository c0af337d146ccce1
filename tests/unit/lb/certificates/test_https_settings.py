"""The keys of [lb.https] for HSTS, the redirect and retired hosts."""

import pytest

from gossip.errors import ConfigError
from lb.certificates.published import Redirects
from lb.haproxy.render.https import Https, HttpsSettings, is_https_line

NAMES = ("a.example",)


def rules(**settings) -> list[str]:
    return list(
        Https(
            HttpsSettings(certificates="/c", **settings), "/list", NAMES, redirects=Redirects(names=NAMES)
        ).rules()
    )


@pytest.mark.parametrize(
    ("settings", "policy"),
    [
        ({"hsts_max_age": "365d"}, "max-age=31536000"),
        ({"hsts_max_age": "2h"}, "max-age=7200"),
        ({"hsts_max_age": "5m", "hsts_include_subdomains": True}, "max-age=300; includeSubDomains"),
        ({"hsts_max_age": "0s"}, "max-age=0"),
    ],
)
def test_hsts_is_sent_only_over_https(settings, policy):
    (rule,) = rules(redirect=False, **settings)
    assert rule == f'http-after-response set-header Strict-Transport-Security "{policy}" if {{ ssl_fc }}'
    assert is_https_line(rule)


def test_listen_takes_bind_options():
    https = Https(
        HttpsSettings(certificates="/c", listen=(":8443 accept-proxy",)),
        "/list",
        NAMES,
        redirects=Redirects(names=NAMES),
    )
    assert https.binds == (":8443 ssl crt-list /list alpn h2,http/1.1 accept-proxy",)
    assert ":8443%[pathq] code 308" in list(https.rules())[-1]


@pytest.mark.parametrize(
    ("settings", "port"),
    [
        ({"listen": (":443", ":8443")}, ""),
        ({"listen": (":8443", ":443")}, ":8443"),
        ({"listen": (":8443",), "redirect_port": 443}, ""),
    ],
)
def test_redirect_goes_to_the_first_listener_unless_a_port_is_set(settings, port):
    assert f"]{port}%[pathq] code 308" in rules(**settings)[-1]


@pytest.mark.parametrize("settings", [{"acme_thumbprint": "a" * 43}, {"acme_account": "/account"}])
def test_either_acme_setting_is_accepted_alone(settings):
    assert rules(**settings) == rules()


def test_default_is_a_redirect_without_hsts():
    assert [rule.split()[:2] for rule in rules()] == [
        ["acl", "has_certificate"],
        ["http-request", "redirect"],
    ]
    assert rules(redirect=False) == []


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"hsts_max_age": "365"}, "hsts_max_age '365': write it like"),
        ({"hsts_max_age": '1d"\nlisten x'}, "hsts_max_age"),
        ({"hsts_include_subdomains": True}, "needs hsts_max_age"),
        ({"redirect": False, "redirect_port": 8443}, "redirect_port has no effect"),
        ({"acme_thumbprint": "a" * 43, "acme_account": "/account"}, "are both given"),
        ({"retired_hosts": ("https://a.example",)}, "retired_hosts 'https://a.example'"),
    ],
)
def test_invalid_value_is_rejected(settings, message):
    with pytest.raises(ConfigError, match=message):
        rules(**settings)
