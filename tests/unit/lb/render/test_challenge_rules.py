"""The rules that answer ACME challenges, and the HTTPS defaults of the image."""

import pytest

from gossip.errors import ConfigError
from lb.haproxy.render.https import Https, HttpsSettings
from lb.haproxy.render.renderer import RenderConfig, Renderer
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


def test_map_with_a_comma_in_its_path_is_rejected():
    with pytest.raises(ConfigError, match="remove the comma"):
        Https(SETTINGS, "/list", challenge_map="/a,b/map")


def test_image_listens_on_8443_and_redirects_to_443_unless_listen_is_set():
    in_image = SETTINGS.with_image_defaults()
    assert (in_image.listen, in_image.redirect_port) == ((":8443",), 443)
    own = HttpsSettings(certificates="/certificates", listen=(":444",))
    assert own.with_image_defaults() == own
