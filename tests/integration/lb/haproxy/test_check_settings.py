"""The check interval of a backend is never underestimated, because an old result would count as fresh."""

import pytest

from lb.haproxy.config.check_settings import CheckSettings, check_settings

ABORTS = "on-marked-down shutdown-sessions"


@pytest.mark.parametrize(
    ("defaults", "backend", "expected"),
    [
        ("", "server a :1 check", CheckSettings(2.0)),
        ("default-server inter 500ms", "server a :1 check", CheckSettings(0.5)),
        ("default-server inter 5s", "default-server inter 300\nserver a :1 check", CheckSettings(0.3)),
        ("", "server a :1 check inter 1s\nserver b :2 check inter 1m", CheckSettings(60.0)),
        ("default-server inter 5s", "server own :1 check inter 100\nserver a :2 check", CheckSettings(5.0)),
        ("", "server a :1 check\ndefault-server inter 100\nserver b :2 check", CheckSettings(2.0)),
        ("default-server inter 5s\ndefaults", "server a :1 check", CheckSettings(2.0)),
        ("", "server a :1 check inter soon # inter 9s", CheckSettings(2.0)),
        (f"default-server {ABORTS}", "server a :1 check", CheckSettings(2.0, aborts_requests=True)),
        ("", f"server a :1 check {ABORTS}", CheckSettings(2.0, aborts_requests=True)),
    ],
)
def test_a_backend_has_the_most_cautious_settings_of_its_servers(defaults, backend, expected):
    assert check_settings(f"defaults\n{defaults}\nbackend web\n{backend}\n".encode()) == {"web": expected}


def test_a_backend_inherits_from_the_defaults_section_that_it_names():
    slow, quick = "defaults slow\ndefault-server inter 9s\n", "defaults quick\ndefault-server inter 1s\n"
    content = f"{slow}{quick}backend web from slow\nserver a :1 check\nbackend api\nserver a :1 check\n"
    assert check_settings(content.encode()) == {"web": CheckSettings(9.0), "api": CheckSettings(1.0)}
