"""Which containers take traffic, given inspections, events and container lists."""

import pytest

from gossip.agent.docker.containers import MAX_CONTAINERS, Containers, parse_signal
from gossip.agent.docker.labels import ServiceEndpoint
from gossip.agent.docker.models import Actor, Event, Summary
from tests.integration.agent.docker.recorded import EVENTS, details, events


def inspect(containers, found, address=":1", owner_id=None, now=0.0):
    return containers.handle_inspection(
        found, frozenset({ServiceEndpoint("web", address)}), owner_id or found.id, now
    )


def tracking(name, owner_id=None):
    """Return a set with one inspected container, which has passed the probe if it needs one, and its ID."""
    found, containers = details(name), Containers()
    assert containers.handle_list([Summary(found.id)], 0.0, 0.0) == {found.id}
    container = inspect(containers, found, owner_id=owner_id)
    if container and container.needs_probe:
        container.is_ready = True
    return containers, found.id


def serves(containers, now=0.0):
    return [server.address for server in containers.servers(now)] == [":1"]


def event(container_id, action, health_status="", **attributes):
    return Event("container", action, Actor(container_id, attributes), health_status)


def with_health(status, failing_streak=0):
    return details("healthy", {"State.Health": {"Status": status, "FailingStreak": failing_streak}})


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        *(("healthy", True), ("resumed", True)),
        *(("starting", False), ("unhealthy", False), ("paused", False), ("stopped", False)),
    ],
)
def test_a_container_with_a_health_check_serves_while_it_is_healthy(state, expected):
    assert serves(tracking(state)[0]) is expected


@pytest.mark.parametrize("status", ["unhealthy", "reset", "starting"])
@pytest.mark.parametrize("before", ["healthy", "starting", "unhealthy"])
def test_a_health_status_without_a_check_keeps_the_previous_result(before, status):
    containers, container_id = tracking(before)
    inspect(containers, with_health(status))
    assert serves(containers) is (before == "healthy")
    assert containers.get(container_id).awaits_health_check


def test_instances_are_listed_before_their_container_is_ready():
    containers, container_id = tracking("starting")
    assert containers.instances() == {container_id[:12]: "web=:1"}
    containers.handle_inspection(details("starting"), frozenset(), container_id, 0.0)
    assert containers.instances() == {}


def test_failing_checks_withdraw_a_container_without_an_event():
    containers, _ = tracking("resumed")
    inspect(containers, with_health("unhealthy", failing_streak=1))
    assert not serves(containers)


def test_a_restart_without_events_discards_the_previous_health_result():
    containers, _ = tracking("healthy")
    inspect(containers, details("starting", {"State.StartedAt": "2026-12-24T01:00:00Z"}))
    assert not serves(containers)


def test_a_container_that_waits_for_its_restart_does_not_serve():
    containers, _ = tracking("published")
    inspect(containers, details("published", {"State.Restarting": True}))
    assert not serves(containers)


def test_a_slow_health_check_is_named_as_the_reason():
    containers, _ = tracking("starting")
    slow = details("starting", {"Config.Healthcheck": {"Interval": 300 * 10**9}})
    assert inspect(containers, slow).blocked_reason(0.0).endswith("health check, which runs every 300 s")


def test_a_container_without_a_health_check_is_probed_once_per_address():
    containers, _ = tracking("published")
    assert not inspect(containers, details("published")).needs_probe
    assert serves(containers)
    assert inspect(containers, details("published"), ":2").needs_probe
    assert not list(containers.servers(0.0))


@pytest.mark.parametrize(
    ("action", "health_status"),
    [
        *((action, "") for action in ("pause", "die", "died", "stop", "destroy", "remove", "start")),
        ("health_status: unhealthy", ""),
        ("health_status", "unhealthy"),
    ],
)
def test_an_event_withdraws_a_container_before_the_inspection(action, health_status):
    containers, container_id = tracking("healthy")
    assert containers.handle_event(event(container_id, action, health_status), 0.0) == [container_id]
    assert not serves(containers)


def test_events_alone_never_announce_a_container():
    containers, _ = tracking("starting")
    for recorded in events("checked"):
        containers.handle_event(recorded, 0.0)
        assert not serves(containers)
    assert not containers.snapshot()


@pytest.mark.parametrize(
    ("number", "at_once", "a_minute_later"),
    [
        ("15", False, False),
        ("9", False, False),
        ("2", False, True),
        ("3", False, True),
        ("1", True, True),
        ("", True, True),
    ],
)
def test_a_stop_signal_is_final_and_other_shutdown_signals_expire(number, at_once, a_minute_later):
    containers, container_id = tracking("published")
    containers.handle_event(event(container_id, "kill", signal=number), 0.0)
    inspect(containers, details("published"))
    assert (serves(containers), serves(containers, 60.0)) == (at_once, a_minute_later)


def test_a_passing_health_check_does_not_undo_the_stop_signal():
    containers, _ = tracking("healthy")
    containers.handle_event(events("checked", "kill")[0], 0.0)
    inspect(containers, details("healthy"))
    assert not serves(containers, 3600.0)


def test_a_shared_address_is_withdrawn_when_its_owner_exits():
    containers, container_id = tracking("published", owner_id="owner")
    assert containers.handle_event(event("owner", "die"), 0.0) == [container_id]
    assert not serves(containers)


def test_network_events_affect_only_tracked_containers():
    containers, container_id = tracking("published")
    changes = [each for each in EVENTS if each.type == "network" and each.container_id == container_id]
    assert {tuple(containers.handle_event(each, 0.0)) for each in changes} == {(container_id,)}
    assert not any(Containers().handle_event(each, 0.0) for each in changes)


def test_a_list_removes_missing_containers_unless_they_started_after_the_request():
    containers, container_id = tracking("published")
    containers.handle_event(event("new", "start", **{"gossip.service": "web"}), 2.0)
    assert containers.handle_list([], 1.0, 3.0) == {container_id}
    assert list(containers.snapshot()) == ["new"]


def test_a_list_reports_a_change_of_health_but_not_of_uptime():
    containers = Containers()
    statuses = ("Up 1 second (healthy)", "Up 2 minutes (healthy)", "Up 3 minutes (unhealthy)")
    changed = [containers.handle_list([Summary("a", "running", status)], 0.0, 0.0) for status in statuses]
    assert changed == [{"a"}, set(), {"a"}]


def test_each_resync_inspects_one_steady_container_in_rotation():
    containers, order = Containers(), []
    containers.handle_list([Summary(name) for name in "abc"], 0.0, 0.0)
    for now, name in enumerate("abc"):
        inspect(containers, details("healthy", {"Id": name}), now=now)
    for now in range(3, 9):
        (name,) = containers.due_for_inspection(busy=())
        inspect(containers, details("healthy", {"Id": name}), now=now)
        order.append(name)
    assert "".join(order) == "abcabc"


def test_no_more_containers_than_the_limit_are_tracked():
    containers = Containers()
    for number in range(MAX_CONTAINERS + 1):
        affected = containers.handle_event(event(f"{number}", "start", **{"gossip.service": "web"}), 0.0)
        assert bool(affected) is (number < MAX_CONTAINERS)
    containers.handle_list([Summary("0"), Summary("more")], 1.0, 1.0)
    assert list(containers.snapshot()) == ["0", "more"]


@pytest.mark.parametrize(
    ("text", "number"),
    [
        *(("SIGTERM", 15), ("quit", 3), ("15", 15), ("SIGRTMIN+3", 37), ("rtmax-1", 63)),
        *(("", 0), ("x", 0), ("1" * 9, 0)),
    ],
)
def test_signals_are_parsed_in_all_forms_that_engines_use(text, number):
    assert parse_signal(text) == number


@pytest.mark.parametrize(
    ("suffix", "waits"), [(".unchecked", True), (".pending", True), (".superseded", False)]
)
def test_only_a_new_container_of_an_update_waits_for_its_check(suffix, waits):
    containers, _ = tracking("healthy")
    inspect(containers, details("healthy", {"Name": f"/shop-web-1{suffix}"}))
    assert [server.is_unchecked for server in containers.servers(0.0)] == [waits]
