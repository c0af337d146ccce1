"""The levels at which lines of HAProxy 2.6 are relayed."""

from logging import DEBUG, INFO, WARNING

from lb.haproxy.process.log_levels import MAX_FAILED_SERVERS, LogLevels

PASSED = "is UP, reason: Layer4 check passed, check duration: 0ms. 1 active and 0 backup servers online."
FAILED = 'is DOWN, reason: Layer4 connection problem, info: "Connection refused", check duration: 0ms.'
LIFE = [
    ("Server web/a is UP/READY (leaving forced maintenance).", DEBUG),
    ("Server web/a is DOWN, changed from CLI. 0 active and 0 backup servers left.", DEBUG),
    ("backend 'web' has no server available!", DEBUG),
    (f"Server web/a {PASSED}", DEBUG),
    ("Server web/a enters drain state. 0 active and 0 backup servers online.", DEBUG),
    ("Server web/a is going DOWN for maintenance. 0 active and 0 backup servers left.", DEBUG),
    ("Server web/a remains in forced drain mode.", DEBUG),
    ("Server web/a is UP (leaving forced drain).", DEBUG),
    (f"Server web/a {FAILED}", WARNING),
    ("backend 'web' has no server available!", WARNING),
    (f"Server web/a {PASSED}", INFO),
    (f"Backup Server web/b {FAILED}", WARNING),
    ("Server web/c is going DOWN for maintenance (DNS NX status). 0 active and 0 backup servers left.", INFO),
]


def test_only_failures_and_recoveries_are_above_debug_level_and_only_once():
    levels = LogLevels()
    for text, level in LIFE:
        prefix = "[ALERT]    (7) : " if text.startswith("backend") else "[WARNING]  (7) : CLI : "
        assert (levels.level_of(prefix + text), levels.level_of(text.replace("'", ""))) == (level, DEBUG), (
            text
        )


def test_identical_lines_of_the_access_log_are_all_relayed():
    levels = LogLevels()
    assert [levels.level_of('10.0.0.1 web/a 200 "GET /"') for _ in range(2)] == [INFO, INFO]


def test_number_of_remembered_failures_is_limited():
    levels = LogLevels()
    for number in range(MAX_FAILED_SERVERS + 1):
        levels.level_of(f"Server web/{number} {FAILED}")
    assert [levels.level_of(f"Server web/{number} {PASSED}") for number in (0, 1)] == [DEBUG, INFO]
