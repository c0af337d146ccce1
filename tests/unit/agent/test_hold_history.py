"""What the displays say about a deploy that has failed or was cancelled."""

import pytest

from gossip.agent.diagnosis.hold_history import HoldHistory, hold_rows
from gossip.drain.holds import ROLE_PREFIX
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from gossip.wire.messages import Alive


def member(name, tags):
    return SerfMember(Alive(1, name, b"\x7f\0\0\1", 7946, encode_tags(tags), b""), MemberStatus.ALIVE, 0, 0.0)


def deploying(phase):
    return member("web-1", {"rel.web": "v2", "hold.a:v2": f"deploy {phase} 1 1 web"})


def test_the_advice_names_the_release_that_most_other_hosts_run():
    releases = ["v0", "v1", "v1", "v2", "v2", "v2"]
    others = [member(f"other-{index}", {"rel.web": name}) for index, name in enumerate(releases)]
    (row,) = hold_rows([deploying("failed"), *others, member("api-1", {"rel.api": "a9"})])
    assert row.remedy.startswith("on web-1, roll back by deploying v1 again")
    assert hold_rows([deploying("checking"), *others])[0].remedy == ""


@pytest.mark.parametrize(
    ("phase", "text", "is_incomplete"),
    [
        ("waiting", "cancelled before its command ran", True),
        ("failed", "failure cleared", True),
        ("checking", "ended", False),
    ],
)
def test_only_a_successful_deploy_simply_ends(phase, text, is_incomplete):
    history = HoldHistory()
    history.update(deploying(phase), 1.0)
    history.update(member("web-1", {}), 2.0)
    last = history.events(int)[0]
    assert (last.phase, last.text, last.is_incomplete) == (
        "ended",
        f"deploy of web (v2): {text}",
        is_incomplete,
    )


@pytest.mark.parametrize(
    ("targets", "services"), [("web api=8001", ("web", "api")), (f"{ROLE_PREFIX}role", ())]
)
def test_event_names_the_services_on_whose_charts_it_belongs(targets, services):
    history = HoldHistory()
    history.update(member("web-1", {"hold.a": f"deploy running 1 1 {targets}"}), 1.0)
    assert history.events(int)[0].services == services
