"""The mode for the settings and the existing haproxy.cfg, and the guards for the operator's lines."""

import pytest

from gossip.errors import ConfigError
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.process.validate import Validator
from lb.site.load import needs_take_over, prepare_site
from lb.site.mode import GeneratedConfig, InPlaceConfig
from tests.integration.lb.site.site_harness import NOTHING, OWN, TEMPLATE, Host, on_disk, rendered

FILES = {
    "no file": lambda _: NOTHING,
    "generated": lambda host: on_disk(rendered(host.generated())),
    "own": lambda _: on_disk(OWN.encode()),
    "own with servers": lambda host: on_disk(rendered(host.in_place())),
    "from a plain template": lambda host: on_disk(rendered(host.from_plain_template())),
    "deleted generated": lambda host: FileOnDisk(None, rendered(host.generated())),
    "deleted own": lambda host: FileOnDisk(None, rendered(host.in_place())),
    "own that haproxy ran": lambda host: FileOnDisk(OWN.encode(), rendered(host.in_place())),
}


def situation(host: Host, file: str, given: str):
    """Return the settings with the flags named in `given`, and the haproxy.cfg called `file`."""
    found = FILES[file](host)
    choices = {
        "backend": {"backends": ("web",)},
        "take-over": {"take_over": True},
        "plain": {"template": host.write("plain.cfg", OWN)},
        "jinja": {"template": host.write("template.j2", TEMPLATE)},
    }
    return host.settings(
        **{key: value for name in given.split() for key, value in choices[name].items()}
    ), found


@pytest.mark.parametrize(
    ("file", "given", "mode", "watched"),
    [
        ("no file", "", GeneratedConfig, None),
        ("own", "backend", InPlaceConfig, "haproxy.cfg"),
        ("no file", "backend", GeneratedConfig, None),
        ("no file", "plain", GeneratedConfig, "plain.cfg"),
        ("no file", "jinja", GeneratedConfig, None),
        ("generated", "backend", GeneratedConfig, None),
        ("deleted generated", "", GeneratedConfig, None),
        ("own", "backend take-over", GeneratedConfig, None),
        ("own with servers", "backend", InPlaceConfig, "haproxy.cfg"),
        ("own that haproxy ran", "backend", InPlaceConfig, "haproxy.cfg"),
        ("deleted own", "plain", GeneratedConfig, "plain.cfg"),
        ("from a plain template", "backend", InPlaceConfig, "haproxy.cfg"),
        ("from a plain template", "backend plain", GeneratedConfig, "plain.cfg"),
        ("from a plain template", "take-over", GeneratedConfig, None),
    ],
)
def test_mode_follows_from_the_file_and_the_flags(host, file, given, mode, watched):
    site = prepare_site(*situation(host, file, given))
    assert type(site.mode) is mode
    assert (b"frontend www" in rendered(site)) == (watched is not None)
    assert site.mode.user_config_path == (watched and host.directory / watched)


@pytest.mark.parametrize(
    ("file", "given", "error"),
    [
        ("own", "", "gossip-lb did not write it"),
        ("own", "backend plain", "gossip-lb did not write it"),
        ("deleted own", "backend", r"haproxy\.cfg is gone: restore it"),
        ("from a plain template", "", "start with that --template again"),
    ],
)
def test_settings_that_would_lose_the_operators_lines_are_rejected(host, file, given, error):
    with pytest.raises(ConfigError, match=error):
        prepare_site(*situation(host, file, given))


@pytest.mark.parametrize(
    ("file", "given", "is_needed"), [("own", "", True), ("own", "backend", False), ("no file", "", False)]
)
def test_only_replacing_the_operators_file_is_a_take_over(host, file, given, is_needed):
    assert needs_take_over(*situation(host, file, given)) == is_needed


def test_only_a_generated_file_hides_its_password_also_after_a_change_of_the_mode(host):
    file, settings = ConfigFile(host.config, Validator()), host.settings(start_haproxy=True)
    host.config.write_text("stats auth admin:secret\n")
    for mode, permissions in ((GeneratedConfig(settings), 0o640), (InPlaceConfig(settings, b""), 0o644)):
        host.config.chmod(0o644)
        mode.protect_passwords(file)
        file.passwords.hide_in_target()
        assert host.config.stat().st_mode & 0o777 == permissions
