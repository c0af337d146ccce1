from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import ConfigError, LocalProtocolError
from gossip.serf.members import MemberStatus
from lb.policy.plan import (
    MAX_BACKENDS,
    ClosedBackend,
    MappedName,
    MemberFact,
    PlanConfig,
    Registration,
    Rejection,
    as_if_undrained,
    make_plan,
    plan_members,
    read_registrations,
    service_addresses,
)
from lb.policy.validation import MAX_SERVER_ID, is_safe_name, replaced_name, server_id
from lb.policy.view import ServerName

CONFIG = PlanConfig(weight_tag="weight", backend_tag="app", backends=("web", "api"))
COLLIDING_IDS = ("web-52787", "web-57254")  # both hash to 93398569
COLLIDING_NAMES = ('w!""/\';', 'w!"&#)&')  # both become w-------e477baf3


def fact(name, host="10.0.0.1", status=MemberStatus.ALIVE, **tags):
    return MemberFact(name, status, host, {"role": "backend", "port": "80", **tags})


def read_single(fact, config):
    """Return the registration or rejection of a member that has at most one server."""
    registrations, rejections = read_registrations(fact, config)
    [only] = [*registrations, *rejections] or [None]
    return only


def registrations(*names, backend="web"):
    return [
        Registration(backend, name, f"10.0.{i // 250}.{i % 250 + 1}", 80, 100) for i, name in enumerate(names)
    ]


def plan_of(*names, config=CONFIG):
    return make_plan(registrations(*names), config)


def test_member_with_the_role_registers_a_server():
    assert read_single(fact("web-1", app="api", weight="7"), CONFIG) == Registration(
        "api", "web-1", "10.0.0.1", 80, 7
    )


def test_backend_and_weight_have_defaults():
    assert read_single(fact("web-1"), CONFIG) == Registration("web", "web-1", "10.0.0.1", 80, 100)


def test_tags_that_the_configuration_does_not_name_are_ignored():
    registration = read_single(fact("web-1", app="x\ny", weight="no"), PlanConfig())
    assert registration == Registration("web", "web-1", "10.0.0.1", 80, 100)


@pytest.mark.parametrize("tags", [{"role": "lb"}, {"role": ""}, {"role": "backend "}])
def test_member_of_another_role_registers_nothing(tags):
    assert read_single(fact("web-1", **tags), CONFIG) is None


def test_role_and_port_tags_can_be_renamed():
    config = PlanConfig(role_tag="r", role="app", port_tag="http")
    tags = {"r": "app", "http": "8080"}
    assert read_single(MemberFact("a", MemberStatus.ALIVE, "10.0.0.1", tags), config).port == 8080


def test_members_without_a_port_tag_have_the_default_port():
    config = PlanConfig(default_port=3000)
    assert (
        read_single(MemberFact("a", MemberStatus.ALIVE, "10.0.0.1", {"role": "backend"}), config).port == 3000
    )
    assert read_single(fact("a", port="80"), config).port == 80
    assert read_single(fact("a", port=""), config) == Rejection("a", "port tag is not a port")


def test_server_that_the_operator_configured_keeps_its_name():
    registration = Registration("web", "web-1", "10.0.0.1", 80, 100)
    config = PlanConfig(static_servers={registration.endpoint: "mine"}, reserved_names=frozenset({"mine"}))
    [server] = make_plan([registration], config).plan.servers
    assert (server.name, server.member) == ("mine", "web-1")


@pytest.mark.parametrize(
    ("given_", "reason"),
    [
        (fact("a", host="8.8.8.8"), "address is not in an allowed network"),
        (fact("a", port="80 check"), "port tag is not a port"),
        (fact("a", port=""), "port tag is not a port"),
        (
            MemberFact("a", MemberStatus.ALIVE, "10.0.0.1", {"role": "backend"}),
            "no port tag (see --default-port)",
        ),
        (fact("a", app="db"), "backend is not configured"),
        (fact("a", app="web\nlisten evil"), "backend is not configured"),
        (fact("a", weight="257"), "weight tag is not in 0..256"),
    ],
)
def test_invalid_registration_is_rejected_with_a_reason(given_, reason):
    rejection = read_single(given_, CONFIG)
    assert (rejection.member, rejection.reason, rejection.service) == ("a", reason, "")


def service(tags, host="10.0.0.1"):
    return MemberFact("a", MemberStatus.ALIVE, host, {f"svc.{name}": text for name, text in tags.items()})


def test_a_member_has_a_server_for_each_of_its_services():
    fact = service({"web": "8001", "api": "10.0.0.9:8002"})
    assert read_registrations(fact, CONFIG)[0] == [
        Registration("api", "a", "10.0.0.9", 8002, 100, "10.0.0.9:8002"),
        Registration("web", "a", "10.0.0.1", 8001, 100),
    ]
    [api, web] = plan_members([fact], CONFIG).plan.servers
    assert (api.name, web.name) == ("a:10.0.0.9:8002", "a")


def test_drained_service_without_a_container_is_not_rejected():
    fact = MemberFact("a", MemberStatus.ALIVE, "10.0.0.1", {"out.web": "", "out.api": "8002"})
    registrations, rejections = read_registrations(as_if_undrained(fact), CONFIG)
    assert ([registration.backend for registration in registrations], rejections) == (["api"], [])


def test_a_service_may_have_several_servers_on_its_own_host_and_on_others():
    fact = service({"web": "8001 8002 :8003 10.0.0.9:8001 [fd00::9]:80 8002"})
    servers = plan_members([fact], CONFIG).plan.servers
    assert {server.name: server.address for server in servers} == {
        "a": "10.0.0.1:8001",
        "a:8002": "10.0.0.1:8002",
        "a:8003": "10.0.0.1:8003",
        "a:10.0.0.9:8001": "10.0.0.9:8001",
        "a:fd00::9:80": "[fd00::9]:80",
    }
    assert len({server.id for server in servers}) == 5


def test_drained_service_is_in_the_plan() -> None:
    out = MemberFact("a", MemberStatus.ALIVE, "10.0.0.1", {"out.web": "8001", "svc.api": "8002"})
    assert [server.port for server in plan_members([out], CONFIG).plan.servers] == [8002, 8001]
    assert [registration.port for registration in read_registrations(out, CONFIG)[0]] == [8002]


def test_member_cannot_take_the_server_name_of_another_members_instance():
    names = [MemberFact(name, MemberStatus.ALIVE, host, {"svc.web": text}) for name, host, text in (
        ("a", "10.0.0.1", ":8001"), ("a:8001", "10.0.0.2", "8001"))]  # fmt: skip
    found = {server.address: server.name for server in plan_members(names, CONFIG).plan.servers}
    assert found["10.0.0.1:8001"] == "a:8001"
    assert found["10.0.0.2:8001"].startswith("a-8001-")


@pytest.mark.parametrize(
    ("text", "place"),
    [("[fd00::9]:80", ("fd00::9", 80)), ("80", ("10.0.0.1", 80)), ("10.0.0.2:1", ("10.0.0.2", 1))],
)
def test_a_service_has_the_address_of_its_agent_or_its_own(text, place):
    [registration] = read_registrations(service({"web": text}), CONFIG)[0]
    assert (registration.host, registration.port) == place


@pytest.mark.parametrize(
    ("name", "text", "rejections"),
    [
        ("db", "80", "service db: this balancer has no such backend"),
        ("x\nlisten evil", "80", "service ?: this balancer has no such backend"),
        ("web", "", "service web: port tag is not a port"),
        ("web", "8O", "service web: port tag is not a port"),
        ("web", "8.8.8.8:80", "service web: address is not in an allowed network"),
        ("web", "web-1:80", "service web: address is not an IP address"),
        ("web", "[fd00::9", "service web: address is not an IP address"),
        ("web", "fd00::9", "service web: port tag is not a port"),
    ],
)
def test_rejected_service_does_not_affect_the_other_services(name, text, rejections):
    registrations, [rejection] = read_registrations(service({"api": "1", name: text}), CONFIG)
    assert [registration.backend for registration in registrations] == ["api"]
    assert str(rejection) == rejections


def test_service_without_its_own_weight_is_rejected_with_the_members_invalid_weight():
    member = MemberFact("a", MemberStatus.ALIVE, "10.0.0.1", {"svc.web": "80", "weight": "257"})
    assert read_registrations(member, CONFIG) == ([], [Rejection("a", "weight tag is not in 0..256", "web")])


def test_the_tag_of_a_service_overrides_the_single_server_of_the_same_backend():
    both = fact("a", **{"svc.web": "81"})
    assert [registration.port for registration in read_registrations(both, CONFIG)[0]] == [81]
    other = fact("a", **{"svc.api": "81"})
    assert sorted(registration.port for registration in read_registrations(other, CONFIG)[0]) == [80, 81]


def test_every_configured_backend_is_in_the_plan_in_bytewise_order():
    plan = plan_of("b", "B", "a").plan
    assert [backend.name for backend in plan.backends] == ["api", "web"]
    assert [server.name for server in plan.backends[1].servers] == ["B", "a", "b"]


def test_permutations_of_200_members_give_one_digest():
    names = [f"web-{i}" for i in range(150)] + [f"wéb {i};" for i in range(48)] + list(COLLIDING_NAMES)
    facts = [
        fact(name, host=f"10.0.{i % 97}.{i % 7}", app="web" if i % 3 else "api", weight=str(i))
        for i, name in enumerate(names)
    ]
    rng = Random(1)
    seen = set()
    for _ in range(10):
        rng.shuffle(facts)
        planned = plan_members(facts, CONFIG)
        seen.add((planned.plan.digest, planned.rejections, planned.mapped))
    assert len(facts) == 200
    assert len(seen) == 1


@given(st.lists(st.text(alphabet=st.characters(), max_size=70), unique=True, max_size=30), st.randoms())
def test_any_names_in_any_order_give_one_plan_of_clean_distinct_names_and_ids(names, rng):
    given_ = registrations(*names)
    planned = make_plan(given_, CONFIG)
    rng.shuffle(given_)
    assert make_plan(given_, CONFIG) == planned
    servers = planned.plan.servers
    assert all(is_safe_name(server.name) for server in servers)
    assert len({server.name for server in servers}) == len(names)
    assert len({server.id for server in servers}) == len(names)


def test_a_clean_name_is_kept_and_any_other_is_reported_as_mapped():
    planned = plan_of("web-1", "web 2")
    assert planned.mapped == (MappedName("web 2", replaced_name("web 2")),)
    assert {server.name for server in planned.plan.servers} == {"web-1", replaced_name("web 2")}


def test_a_clean_name_that_looks_like_a_replaced_one_is_kept_and_the_other_gets_a_longer_hash():
    look_alike = replaced_name("web 1")
    planned = plan_of("web 1", look_alike)
    assert {server.member: server.name for server in planned.plan.servers} == {
        look_alike: look_alike,
        "web 1": replaced_name("web 1", 16),
    }


def test_a_member_cannot_take_a_name_that_the_template_uses():
    config = PlanConfig(reserved_names=frozenset({"sorry", replaced_name("sorry")}))
    planned = plan_of("sorry", "web-1", config=config)
    assert planned.mapped == (MappedName("sorry", replaced_name("sorry", 16)),)


def test_names_with_one_hash_stay_distinct_in_order_of_the_names():
    first, second = sorted(COLLIDING_NAMES)
    planned = plan_of(second, first)
    assert planned.mapped == (
        MappedName(first, replaced_name(first)),
        MappedName(second, replaced_name(second, 16)),
    )


def test_a_name_whose_every_replacement_is_taken_is_rejected_not_merged():
    planned = plan_of("web 1", *(replaced_name("web 1", digits) for digits in (8, 16, 32)))
    assert planned.rejections == (Rejection("web 1", "name cannot be told apart from others"),)
    assert len(planned.plan.servers) == 3


def test_a_server_keeps_its_id_whoever_else_is_there():
    alone = plan_of("web-7").plan.servers[0]
    crowd = {s.name: s.id for s in plan_of(*(f"web-{i}" for i in range(500))).plan.servers}
    assert crowd["web-7"] == alone.id == server_id("web-7")


def test_colliding_ids_are_probed_linearly_in_order_of_the_names():
    ids = {server.name: server.id for server in plan_of(*reversed(COLLIDING_IDS)).plan.servers}
    assert ids == {COLLIDING_IDS[0]: 93398569, COLLIDING_IDS[1]: 93398570}


def test_probing_wraps_from_the_last_id_to_the_first(monkeypatch):
    monkeypatch.setattr("lb.policy.plan.server_id", lambda name: MAX_SERVER_ID)
    assert [server.id for server in plan_of("a", "b", "c").plan.servers] == [MAX_SERVER_ID, 1, 2]


def test_ids_and_names_are_unique_within_a_backend_not_across():
    planned = make_plan(
        [Registration("web", "a", "10.0.0.1", 80, 1), Registration("api", "b", "10.0.0.1", 80, 1)], CONFIG
    )
    assert [server.member for server in planned.plan.servers] == ["b", "a"]


def test_a_backend_is_full_at_its_limit_and_rejects_one_above():
    config = PlanConfig(max_servers_per_backend=3)
    assert plan_of("a", "b", "c", config=config).rejections == ()
    planned = plan_of("d", "b", "c", "a", config=config)
    assert planned.rejections == (Rejection("d", "backend is full (3 servers)"),)
    assert [server.name for server in planned.plan.servers] == ["a", "b", "c"]


def test_a_backend_has_room_for_a_thousand_servers_by_default():
    names = [f"web-{i:04}" for i in range(1001)]
    assert plan_of(*names[:1000], config=PlanConfig()).rejections == ()
    assert [r.member for r in plan_of(*names, config=PlanConfig()).rejections] == ["web-1000"]


def test_two_registrations_for_one_address_give_one_server_line():
    pair = [Registration("web", name, "10.0.0.1", 80, 1) for name in ("b", "a")]
    planned = make_plan(pair, CONFIG)
    assert [server.name for server in planned.plan.servers] == ["a"]
    assert planned.rejections == (Rejection("b", "address belongs to another member"),)


def test_one_address_may_serve_two_backends():
    pair = [Registration("web", "a", "10.0.0.1", 80, 1), Registration("api", "b", "10.0.0.1", 80, 1)]
    assert make_plan(pair, CONFIG).rejections == ()


def test_planning_a_server_twice_is_the_callers_bug():
    with pytest.raises(LocalProtocolError, match="a server was planned twice"):
        make_plan([*registrations("a"), *registrations("a")], CONFIG)


def test_a_member_that_changes_its_backend_may_be_in_both_for_a_while():
    plan = make_plan([*registrations("a"), *registrations("a", backend="api")], CONFIG).plan
    assert [server.key for server in plan.servers] == [("a", "api", ""), ("a", "web", "")]


def test_alive_and_leaving_members_are_planned_failed_and_left_ones_are_not():
    facts = [fact(status.name, host=f"10.0.0.{status + 1}", status=status) for status in MemberStatus]
    assert [s.name for s in plan_members(facts, CONFIG).plan.servers] == ["ALIVE", "LEAVING"]


def test_members_that_are_not_servers_do_not_affect_the_plan():
    planned = plan_members([fact("lb-1", role="lb"), fact("x", port="-1")], CONFIG)
    assert planned.plan.servers == ()
    assert planned.rejections == (Rejection("x", "port tag is not a port"),)


def test_rejections_are_in_order_of_the_members_whatever_the_order_of_the_facts():
    facts = [fact("c", port="x"), fact("b", weight="x"), fact("a", port="x")]
    assert [rejection.member for rejection in plan_members(facts, CONFIG).rejections] == ["a", "b", "c"]


def test_the_digest_distinguishes_plans_that_differ_in_one_field():
    base = Registration("web", "a", "10.0.0.1", 80, 1)
    others = [
        Registration("api", "a", "10.0.0.1", 80, 1),
        Registration("web", "b", "10.0.0.1", 80, 1),
        Registration("web", "a", "10.0.0.2", 80, 1),
        Registration("web", "a", "10.0.0.1", 81, 1),
        Registration("web", "a", "10.0.0.1", 80, 2),
    ]
    assert len({make_plan([registration], CONFIG).plan.digest for registration in (base, *others)}) == 6


def test_an_emptied_plan_keeps_its_backends():
    plan = plan_of("a").plan
    assert plan.emptied() == make_plan([], CONFIG).plan
    assert plan.emptied().digest != plan.digest


def test_an_address_is_printed_as_haproxy_reads_it():
    planned = make_plan(
        [Registration("web", "a", "fd00::1", 80, 1), Registration("web", "b", "10.0.0.1", 81, 1)], CONFIG
    )
    assert [server.address for server in planned.plan.servers] == ["[fd00::1]:80", "10.0.0.1:81"]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"backends": ()}, "0 backends: give 1 to 64"),
        ({"backends": tuple(f"b{i}" for i in range(MAX_BACKENDS + 1))}, "65 backends: give 1 to 64"),
        ({"backends": ("a b",)}, "backend 'a b': use 1-63 letters, digits, '_', '.' or '-'"),
        ({"backends": ("a", "a")}, "backends a, a: a name is given twice"),
        ({"max_servers_per_backend": 0}, "max_servers_per_backend 0: at least 1 is needed"),
        ({"default_weight": 257}, "default_weight 257: must be in 0..256"),
        ({"default_weight": -1}, "default_weight -1: must be in 0..256"),
        ({"default_port": 0}, "default_port 0: must be in 1..65535"),
        ({"default_port": 65536}, "default_port 65536: must be in 1..65535"),
    ],
)
def test_a_wrong_setting_is_one_clear_line(settings, message):
    with pytest.raises(ConfigError) as caught:
        PlanConfig(**settings)
    assert str(caught.value) == message


def test_the_largest_number_of_backends_is_accepted():
    assert len(PlanConfig(backends=tuple(f"b{i}" for i in range(MAX_BACKENDS))).backends) == MAX_BACKENDS


@pytest.mark.parametrize("weight", [0, 256])
def test_lowest_and_highest_default_weights_are_accepted(weight):
    assert read_single(fact("web-1"), PlanConfig(default_weight=weight)).weight == weight


def test_a_listener_of_the_load_balancer_is_rejected():
    config = PlanConfig(own_listeners=frozenset({("0.0.0.0", 80)}), own_hosts=frozenset({"10.0.0.1"}))
    assert read_single(fact("loop"), config) == Rejection(
        "loop", "address is a listener of this load balancer"
    )
    assert isinstance(read_single(fact("web", "10.0.0.2"), config), Registration)


def test_a_reason_changes_neither_servers_nor_digest():
    plan = make_plan([], PlanConfig()).plan
    told = plan.because("web-1 left", 1.5)
    assert (told.reason, told.settled_in) == ("web-1 left", 1.5)
    assert (told.backends, told.digest) == (plan.backends, plan.digest)


def test_service_addresses_include_unconfigured_backends_and_skip_invalid_addresses():
    member = fact("a", **{"svc.web": "81 10.0.0.2:82", "svc.unconfigured": ":83 not-a-port"})
    assert service_addresses(member, PlanConfig()) == {("10.0.0.1", 81), ("10.0.0.2", 82), ("10.0.0.1", 83)}


def test_closed_backend_accepts_only_its_static_and_present_servers():
    config = PlanConfig(
        backends=("web", "api"),
        static_servers={("web", "10.0.0.1", 80): "own"},
        closed_backends={
            "web": ClosedBackend("the transport is unknown", frozenset({("web", "10.0.0.2", 80)}))
        },
    )

    def read(host, service="web"):
        return read_single(MemberFact("m", MemberStatus.ALIVE, host, {f"svc.{service}": "80"}), config)

    assert {type(each) for each in (read("10.0.0.1"), read("10.0.0.2"), read("10.0.0.3", "api"))} == {
        Registration
    }
    assert read("10.0.0.3") == Rejection("m", "the transport is unknown", "web")


def test_server_is_unplanned_only_in_a_backend_of_the_plan():
    names = [ServerName("web", "a"), ServerName("web", "b"), ServerName("other", "b")]
    assert plan_of("a").plan.unplanned(names) == [ServerName("web", "b")]
