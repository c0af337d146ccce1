"""Event filters of handlers and streams."""

import pytest

from gossip.ipc.events import EventFilter


def test_empty_name_matches_every_name_as_in_serf():
    assert EventFilter.parse("user:").admits("user", "deploy")


def test_empty_filter_and_star_match_everything():
    for text in ("", "*"):
        wanted = EventFilter.parse(text)
        assert wanted.admits("member-join")
        assert wanted.admits("user", "deploy")


def test_list_matches_its_elements():
    wanted = EventFilter.parse("member-join,user:deploy,query")
    assert wanted.admits("member-join")
    assert not wanted.admits("member-leave")
    assert wanted.admits("user", "deploy")
    assert not wanted.admits("user", "other")
    assert wanted.admits("query", "anything")


@pytest.mark.parametrize("text", ["nope", "member-join:", "member-join:x", ",", " user", "*:x"])
def test_unknown_event_kind_is_rejected(text):
    with pytest.raises(ValueError, match="is not a kind of event"):
        EventFilter.parse(text)
