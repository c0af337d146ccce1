"""The rules that answer ACME challenges, and the HTTPS defaults of the image."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import ConfigError
from lb.certificates.published import Redirects
from lb.haproxy.render.https import Https, HttpsSettings, is_https_line, redirects_in
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer
from tests.unit.lb.render.sample_configs import plan

SETTINGS = HttpsSettings(certificates="/certificates")


def test_only_the_map_answers_the_challenges_of_an_automatic_host():
    https = Https(SETTINGS, "/list", challenge_map="/map", automatic_hosts=("a.example", "bad name"))
    text = Renderer(RenderConfig()).with_https(https).render(plan("a", backend="web")).decode()
    assert text.index("map(/map)") < text.index(
        "return status 404 if { path_beg /.well-known/acme-challenge/"
    )
    assert "a.example" in text
    assert "bad name" not in text


HOSTS = ("a.example", "b.example", "a.org")
hosts = st.lists(st.sampled_from(HOSTS), unique=True).map(tuple)
names = st.lists(st.sampled_from((*HOSTS, "*.example")), unique=True).map(tuple)


@given(st.builds(Redirects, names=names, exceptions=hosts, automatic=hosts))
def test_redirects_are_read_back_from_the_configuration(redirects):
    https = Https(SETTINGS, "/list", automatic_hosts=HOSTS, redirects=redirects)
    found = redirects_in(Renderer(RenderConfig()).with_https(https).render(plan("a", backend="web")))
    assert [found.covers(host) for host in HOSTS] == [redirects.covers(host) for host in HOSTS]
    assert all(map(is_https_line, (*https.early_rules(), *https.rules())))


def test_map_with_a_comma_in_its_path_is_rejected():
    with pytest.raises(ConfigError, match="remove the comma"):
        Https(SETTINGS, "/list", challenge_map="/a,b/map")


def test_image_listens_on_8443_and_redirects_to_443_unless_listen_is_set():
    in_image = SETTINGS.with_image_defaults()
    assert (in_image.listen, in_image.redirect_port) == ((":8443",), 443)
    own = HttpsSettings(certificates="/certificates", listen=(":444",))
    assert own.with_image_defaults() == own
