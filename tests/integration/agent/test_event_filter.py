import pytest

from gossip.ipc.events import EventFilter


def test_an_empty_name_admits_every_name_as_in_serf():
    assert EventFilter.parse("user:").admits("user", "deploy")


def test_nothing_and_a_star_admit_everything():
    for text in ("", "*"):
        wanted = EventFilter.parse(text)
        assert wanted.admits("member-join")
        assert wanted.admits("user", "deploy")


def test_a_list_admits_what_it_lists():
    wanted = EventFilter.parse("member-join,user:deploy,query")
    assert wanted.admits("member-join")
    assert not wanted.admits("member-leave")
    assert wanted.admits("user", "deploy")
    assert not wanted.admits("user", "other")
    assert wanted.admits("query", "anything")


@pytest.mark.parametrize("text", ["nope", "member-join:", "member-join:x", ",", " user", "*:x"])
def test_what_is_no_kind_of_event_is_refused(text):
    with pytest.raises(ValueError, match="is not a kind of event"):
        EventFilter.parse(text)
