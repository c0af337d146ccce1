"""The HAProxy image's stop script uses the `stop_timeout` that gossip-lb reports."""

import pytest

from lb.settings.loader import load_lb_config
from lb.settings.stop_timeout import image_stop_timeout
from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("text", "variable", "seconds"),
    [
        ("", "", 6),
        ('lb.stop_timeout = "1m30s"', "", 90),
        ("lb.stop_timeout = 0", "", 0),
        ("lb.stop_timeout = 20", ' "2.5s" ', 2.5),
    ],
)
def test_variable_overrides_the_file_which_overrides_the_default(
    tmp_path, monkeypatch, text, variable, seconds
):
    monkeypatch.setattr("lb.settings.loader.IS_IN_IMAGE", True)
    (tmp_path / "lb.toml").write_text(text)
    environ = {"GOSSIP_SETTINGS_DIR": str(tmp_path), "GOSSIP_LB_STOP_TIMEOUT": variable}
    assert image_stop_timeout(environ) == load_lb_config({}, None, environ).stop_timeout == seconds


@pytest.mark.parametrize(
    ("text", "variable", "seconds"),
    [
        ("[", "", 6),
        ("[", "9s", 9),
        ("lb.stop_timeout = []", "soon", 6),
        ("[lb]\nx = 1\nstop_timeout = 9", "", 9),
    ],
)
def test_invalid_settings_do_not_prevent_a_stop(tmp_path, text, variable, seconds):
    (tmp_path / "lb.toml").write_text(text)
    environ = {"GOSSIP_LB_CONFIG": str(tmp_path / "lb.toml"), "GOSSIP_LB_STOP_TIMEOUT": variable}
    assert image_stop_timeout(environ) == seconds


def test_s6_has_the_same_default():
    assert int((ROOT / "images/haproxy/s6/app/timeout-kill").read_text()) == 1000 * image_stop_timeout({})
