"""The notes that ``gossip-lb status`` prints about servers and backends."""

import json

import pytest

from lb.cli.format_status import format_status, read_status
from tests.support.paths import ROOT
from tests.unit.lb.status.examples import example

RELEASE = ROOT / "tests/compat/released/e339ba1/balancer.json"
STATUS = example(json.loads(RELEASE.read_text())["json"]["status"])


def printed(table, *rows):
    """Return the status on one line. Each of the `rows` overrides keys of the example row of `table`."""
    response = STATUS | {table: [STATUS[table][0] | row for row in rows]}
    return " ".join(format_status(read_status(response), 2.0).split())


@pytest.mark.parametrize(
    ("releases", "notes"),
    [
        (("v1", "v1"), ("container a; slow", "container b; slow")),
        (("v1", "v2"), ("container a; release v1; slow", "container b; release v2; slow")),
        (("", "v2"), ("container a; slow", "container b; release v2; slow")),
    ],
)
def test_note_shows_a_named_release_only_if_the_releases_differ(releases, notes):
    first = {"container": "a", "release": releases[0], "detail": "slow"}
    second = {"container": "b", "release": releases[1], "detail": "slow"}
    text = printed("servers", first, second)
    assert all(note in text for note in notes), text


def test_note_omits_an_unknown_container():
    assert "container" not in printed("servers", {"container": ""})


@pytest.mark.parametrize(("paths", "shown"), [(["/a", "/b"], "/a, /b"), (["/a", "/"], "all paths")])
def test_backend_lists_the_paths_that_require_a_password(paths, shown):
    assert f"password required for: {shown}" in printed("backends", {"protected_paths": paths})


@pytest.mark.parametrize(
    ("is_sticky", "servers", "is_shown"), [(True, 1, True), (True, 0, False), (False, 1, False)]
)
def test_share_is_explained_only_for_a_sticky_backend_with_servers(is_sticky, servers, is_shown):
    text = printed("backends", {"is_sticky": is_sticky, "servers": servers})
    assert ("sticky sessions" in text) is is_shown
