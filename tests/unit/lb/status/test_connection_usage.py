"""Which of HAProxy's connection limits is the fullest, and what the status says about it."""

import pytest

from lb.status.connections import Usage, _fullest

GLOBAL = "HAProxy uses {} of 100 connections: raise its maxconn and its file descriptor limit"
FRONTEND = "frontend http uses 99 of 100 connections: raise that frontend's maxconn"


@pytest.mark.parametrize(
    ("usage", "problems"),
    [
        (Usage(89, 100), []),
        (Usage(90, 100), [("warning", GLOBAL.format(90))]),
        (Usage(98, 100), [("warning", GLOBAL.format(98))]),
        (Usage(99, 100, "http"), [("critical", f"new clients get no response, because {FRONTEND}")]),
    ],
)
def test_limit_is_a_warning_from_90_percent_and_critical_from_99_percent(usage, problems):
    assert usage.problems() == problems


@pytest.mark.parametrize(
    ("frontend", "fullest"),
    [
        ("http,9,10", Usage(9, 10, "http")),
        ("http,1,10", Usage(50, 100)),
        ("http,51,100", Usage(50, 100)),  # a client has arrived between the two commands
        ("http,50,", Usage(50, 100)),
    ],
)
def test_frontend_is_named_only_if_its_own_limit_is_the_fullest(frontend, fullest):
    assert _fullest(f"Maxconn: 100\nCurrConns: 50\n\n# pxname,scur,slim\n{frontend}\n") == fullest


def test_empty_response_shows_no_usage():
    assert _fullest("").share == 0
