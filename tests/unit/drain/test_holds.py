"""Holds survive the round trip through tags, and rename exactly the services that they keep out."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.drain.holds import Hold, Kind, Phase, Target, advertised, holds_in, with_holds
from gossip.drain.releases import MAX_NAME, deploy_id, lasting_tags, release_tags, releases_in
from gossip.errors import ConfigError

TAGS = {"svc.web": ":8001 :8002", "svc.api": "9000", "role": "backend", "port": "80"}
TARGETS = (Target("web"), Target("web", "8001"), Target("web", "[::1]:8002"), Target("api"), Target("@role"))
holds = st.builds(
    Hold,
    id=st.text("0123456789abcdef", min_size=6, max_size=6),
    kind=st.sampled_from(Kind),
    phase=st.sampled_from(Phase),
    since=st.integers(0, 10**14),
    targets=st.lists(st.sampled_from(TARGETS), min_size=1, unique=True).map(tuple),
    claim=st.integers(1, 999),
    keeps_serving=st.booleans(),
    reason=st.sampled_from(["", "it crashed"]),
)
hold_lists = st.lists(holds, max_size=3, unique_by=lambda hold: hold.id)


@given(hold_lists)
def test_holds_are_read_back_from_the_tags_oldest_first(written):
    assert holds_in(with_holds(TAGS, written)) == sorted(written, key=lambda hold: (hold.since, hold.id))


@given(hold_lists, hold_lists)
def test_the_tags_depend_only_on_the_latest_holds(earlier, later):
    assert with_holds(with_holds(TAGS, earlier), later) == with_holds(TAGS, later)


@given(hold_lists)
def test_a_tag_is_renamed_only_while_its_whole_service_is_out(written):
    tags = with_holds(TAGS, written)
    assert TAGS.items() <= advertised(tags).items()
    for target in (Target("web"), Target("api"), Target("@role")):
        assert (target.tag not in tags) == any(hold.is_out and target in hold.targets for hold in written)


@given(st.lists(st.sampled_from([*Kind, *Phase, "1", "²", "9" * 5000, "", "=", "a=b=c", "!"]) | st.text()))
def test_a_tag_that_is_not_a_hold_is_left_alone(words):
    tags = {"hold.x": " ".join(words)}
    assert with_holds(tags, []) == ({} if holds_in(tags) else tags)


@pytest.mark.parametrize("name", ["v42", "1.2.3+build", "shop:main/a@b", "f" * MAX_NAME])
def test_the_name_of_a_release_travels_in_the_id_of_its_deploy(name):
    failed = Hold(deploy_id("abc123", name), Kind.DEPLOY, Phase.FAILED, 1, (Target("web"),))
    assert releases_in(with_holds({"rel.web": "v1", "rel.api": "v1"}, [failed])) == {"web": name, "api": "v1"}
    assert deploy_id("abc123", None) == "abc123"


@pytest.mark.parametrize("name", ["", "a b", "a,b", "a=b", "<b>", "-v", "v1\n", "é", "f" * (MAX_NAME + 1)])
def test_an_invalid_name_is_rejected_and_is_not_read_from_a_tag(name):
    with pytest.raises(ConfigError, match="not a release name"):
        deploy_id("abc123", name)
    assert releases_in({"rel.web": name}) == {}


def test_a_hold_of_an_unknown_kind_is_left_alone():
    assert holds_in({"hold.x": "upgrade running 1 1 web", "hold.y": "deploy running"}) == []


@given(holds)
def test_an_abandoned_deploy_stays_out_only_if_its_command_had_started(hold):
    remains = hold.abandoned()
    if hold.kind is Kind.DRAIN:
        assert remains == hold
    elif hold.phase in (Phase.WAITING, Phase.CLAIMING, Phase.DRAINING):
        assert remains is None
    else:
        assert remains.is_out
        assert "--force" not in remains.end_command


def test_releases_outlast_a_reboot_and_holds_only_a_restart():
    installed = {"rel.web": "v1"}
    held = Hold("abc123", Kind.DRAIN, Phase.RUNNING, 0, (Target("web"),))
    tags = with_holds(TAGS | installed, [held])
    assert release_tags(tags) == installed
    assert lasting_tags(tags) == installed | held.tags
    assert lasting_tags({"weight.web": "5", "weight:web": "0"}) == {"weight:web": "0"}
