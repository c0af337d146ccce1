"""The levels at which lines of HAProxy 2.6 are relayed."""

from logging import DEBUG, INFO, WARNING

from lb.haproxy.process.log_filter import shown_lines
from lb.haproxy.process.log_levels import MAX_FAILED_SERVERS, LogLevels

PASSED = "is UP, reason: Layer4 check passed, check duration: 0ms. 1 active and 0 backup servers online."
FAILED = 'is DOWN, reason: Layer4 connection problem, info: "Connection refused", check duration: 0ms.'
LIFE = [
    ("Backup Server web/lb:wait is going DOWN for maintenance. 0 active and 0 backup servers left.", DEBUG),
    ("backend 'web' has no server available!", DEBUG),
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
    ("Backup Server web/lb:wait is going DOWN for maintenance. 0 active and 0 backup servers left.", DEBUG),
    ("backend 'web' has no server available!", WARNING),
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


def test_check_that_passes_in_another_thread_does_not_turn_a_new_server_into_an_alert():
    levels = LogLevels()
    lines = [
        "Server web/b is DOWN, changed from CLI.",
        f"Server web/a {PASSED}",
        "backend web has no server available!",
    ]
    assert [levels.level_of(f"[ALERT]    (7) : {line}") for line in lines] == [DEBUG] * 3


def test_container_log_keeps_failures_notices_and_requests_as_they_are():
    notice, request = b"[NOTICE]   (7) : Reloading HAProxy\n", b'10.0.0.1 web/a 200 "GET /\xff"\n'
    output, expected = [notice, request, request], [notice, request, request]
    output.append(b"[NOTICE]   (7) : CLI : 'server web/a' : New server registered.\n")
    for text, level in LIFE:
        first = f"[ALERT]    (7) : {text}\n".encode()
        output += [first, text.replace("'", "").encode() + b"\n"]
        expected += [first] if level > DEBUG else []
    assert list(shown_lines(output)) == expected


def test_worker_that_ends_is_an_alert_unless_the_master_was_asked_to_stop_it():
    stop = "[WARNING]  (7) : Exiting Master process..."
    ended = "[ALERT]    (7) : Current worker (8) exited with code 143 (Terminated)"
    crashed = "[ALERT]    (7) : Former worker (9) exited with code 139 (Segmentation fault)"
    done = "[WARNING]  (7) : All workers exited. Exiting... (0)"
    levels = LogLevels()
    found = [levels.level_of(line) for line in (stop, stop, crashed, ended, done, ended, done)]
    assert found == [DEBUG, DEBUG, WARNING, DEBUG, DEBUG, WARNING, INFO]
