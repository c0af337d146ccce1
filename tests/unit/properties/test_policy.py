"""From gossip's messages to HAProxy's server states, the policy follows its documented rules."""

from itertools import permutations
from math import inf

from gossip.drain.holds import Hold, Kind, Phase, Target, with_holds
from gossip.serf.config import SerfConfig
from gossip.serf.members import MemberStatus
from gossip.serf.tags import encode_tags
from gossip.wire.messages import Dead
from gossip.wire.serf_messages import JoinIntent, LeaveIntent
from lb.policy.health import Health
from lb.policy.holds import BackendTraits, wanted_states
from lb.policy.observations import events_to_keep
from lb.policy.plan import MemberFact, PlanConfig, Registration, plan_members
from lb.policy.reconciler import Reconciler
from lb.policy.rotation import Cause
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.updates import BalancerUpdates
from tests.unit.properties.models import BOTH, PROFILES, RARELY, given_choices, model_test, step
from tests.unit.properties.policy_model import FAULTS, PolicyModel, drain_start
from tests.unit.serf.harness import Rig, address_of, alive
from tests.unit.serf.harness import host as ip_of

NAMES = ("n1", "n2", "n3", "n4")
OFTEN_THE_SAME = ("n1", "n1", "n2", *NAMES)
CHECKS = ("UP", "UP", "UP", "DOWN", "DOWN", "DOWN", "REFUSED", "UNKNOWN", "UNCHECKED", "DRAINED", "EXCLUDED")
REPORTED = ("OPERATOR_DRAIN", *FAULTS)


class Site:
    """A real node and the policy. The node's timers never run, so only the test changes the members."""

    def __init__(self, *, minimum=1, maximum=1000, restored=(), **config):
        self.rig = Rig(SerfConfig(swim=PROFILES["lan"]))
        servers = ServerSet(SettleConfig(min_backends=minimum, max_servers=maximum))
        self.policy = Reconciler(
            servers, PlanConfig(backends=("web", "api"), weight_tag="w", **config), lambda _: None
        )
        self.policy.start_from(restored, self.rig.now)
        self.policy.begin(self.rig.node, self.rig.now)
        self.counter = 1  # serves as incarnation and as Lamport time
        self.checks = {}

    def announce(self, name, tags, at=None):
        self.counter += 1
        self.rig.hear(alive(name, self.counter, meta=encode_tags(tags), addr=ip_of(at or name)))

    def depart(self, name, status):
        self.counter += 1
        if status == "leaving":
            self.rig.say(LeaveIntent(self.counter, name))
        elif status == "suspect":
            self.rig.suspect(name, self.counter)
        elif status != "alive":
            self.rig.hear(Dead(self.counter, name, name if status == "left" else "n99"))

    def decide(self, healths, answering=()):
        self.policy.observe(events_to_keep(self.rig.node.effects()), self.rig.now)
        return self.policy.handle_timeout(healths, self.rig.now, answering)

    def run(self, seconds=0.0):
        """Decide now, and at each deadline within `seconds`."""
        end = self.rig.now + seconds
        while self.rig.now <= end:
            self.decide(
                {each.key: Health[self.checks.get(each.member, "UP")] for each in self.policy.plan.servers}
            )
            assert self.policy.next_deadline() > self.rig.now
            self.rig.now = self.policy.next_deadline()
        self.rig.now = end

    @property
    def members(self):
        return {server.member for server in self.policy.plan.servers}

    @property
    def drained(self):
        return {member: cause.name for (member, _, _), cause in self.policy.draining.items()}

    def states(self, **traits):
        return wanted_states(self.policy.held(self.rig.now), lambda _: BackendTraits(**traits))


def names_of(servers):
    return {each.server.removesuffix(":80") for each in servers}


def deploy(phase, since=1, **fields):
    return Hold("id", Kind.DEPLOY, Phase(phase), since, (Target("web"),), **fields)


class Servers:
    @step(
        bystanders=(0, 0, 2),
        minimum=(1, 1, 2),
        is_sticky=BOTH,
        wait=(0, 0, 6, 30),
        restored=(0, 0, 2, 4),
        running=(0, 2, 4, 4),
        has_containers=RARELY,
    )
    def __init__(self, bystanders, minimum, is_sticky, wait, restored, running, has_containers):
        self.instance = "80" if has_containers else ""
        self.closed_until = {}  # of the removed containers
        lines = [
            Registration("web", name, address_of(name).host, 80, 100, self.instance)
            for name in NAMES[:restored]
        ]
        self.site = Site(minimum=minimum, restored=lines, waits={"web": wait})
        self.rig, self.policy = self.site.rig, self.site.policy
        self.policy.sticky_backends = frozenset(["web" if is_sticky else "api"])
        self.model = PolicyModel(
            NAMES,
            bystanders=bystanders,
            minimum=minimum,
            is_sticky=is_sticky,
            wait=wait,
            has_containers=has_containers,
            now=self.rig.now,
        )
        self.hosts, self.started, self.removed_at = self.model.hosts, self.rig.now, {}
        for name in NAMES[:restored]:
            self.hosts[name].line = self.hosts[name].offer
        for number in range(bystanders):
            self.site.announce(f"n{10 + number}", {})
        for name in NAMES[:running]:
            self.start(name)

    def announce(self, host, **changes):
        self.model.update(host, is_suspect=False, **changes)
        tags = dict(zip(("svc.web", "w"), map(str, host.offer or ()), strict=False))
        if tags and self.instance:
            tags["svc.web"] = f":{self.instance}"
        holds = [deploy(host.deploy, drain_start(host.name))] if host.deploy else []
        self.site.announce(host.name, with_holds(tags, holds))

    @step(4, name=OFTEN_THE_SAME)
    def start(self, name):
        host = self.hosts[name]
        self.announce(host, status="alive", check="UP", deploy=None, offer=host.offer or (80, 100))
        self.rig.say(JoinIntent(self.site.counter, name))

    @step(name=OFTEN_THE_SAME, offer=((80, 100), (81, 100), (80, 50), (80, 0), None, None))
    def advertise(self, name, offer):
        if self.instance and offer:
            offer = (80, 100)  # at another port, it would be another container
        if self.hosts[name].status == "alive" and not self.hosts[name].is_held:
            self.announce(self.hosts[name], offer=offer, deploy=None)

    @step(name=OFTEN_THE_SAME, phase=("waiting", "draining", "draining", "running", "checking"))
    def deploy(self, name, phase):
        if self.hosts[name].status == "alive" and self.hosts[name].offer:
            self.announce(self.hosts[name], deploy=phase)

    @step(name=OFTEN_THE_SAME)
    def begin_leave(self, name):
        if self.hosts[name].status == "alive":
            self.site.depart(name, "leaving")
            self.model.update(self.hosts[name], status="leaving")

    @step(name=OFTEN_THE_SAME)
    def leave(self, name):
        if self.hosts[name].status != "unseen":
            self.site.depart(name, "left")
            self.model.update(self.hosts[name], status="left", is_suspect=False)

    @step(2, name=OFTEN_THE_SAME, check=CHECKS)
    def fail(self, name, check):
        if self.hosts[name].status == "alive":
            self.site.depart(name, "failed")
            self.model.update(self.hosts[name], status="failed", is_suspect=False, check=check)

    @step(0.5, name=NAMES)
    def suspect(self, name):
        if self.hosts[name].status == "alive":
            self.site.depart(name, "suspect")
            self.hosts[name].is_suspect = True

    @step(3, name=OFTEN_THE_SAME, check=CHECKS)
    def health_check(self, name, check):
        self.hosts[name].check = check

    @step(name=NAMES, cause=(None, None, None, "OPERATOR_DRAIN", *REPORTED))
    def report(self, name, cause):
        self.hosts[name].reported = cause
        for each in REPORTED:
            members = [member for member in NAMES if self.hosts[member].reported == each]
            self.policy.exclude(Cause[each], [(member, drain_start(member)) for member in members])

    @step(name=OFTEN_THE_SAME)
    def release(self, name):
        self.policy.note_release(name, ["web"], self.rig.now + 4)
        host = self.hosts[name]
        if host.state == "drained" and host.released_until is None:
            host.released_until = self.rig.now + 4

    @step(0.5, new_ports_accept=BOTH, is_unhealthy=RARELY)
    def network(self, new_ports_accept, is_unhealthy):
        self.model.new_ports_accept, self.model.is_unhealthy = new_ports_accept, is_unhealthy
        self.rig.node.swim.health.score = int(is_unhealthy)

    @step(7, seconds=(0.25, 0.25, 0.5, 0.5, 0.5, 1, 1, 2.25, 3.25, 5, 7.75, 8, 29.75, 30, 60, 240))
    def wait(self, seconds):
        self.rig.now = self.model.now = self.rig.now + seconds

    def check(self):
        model, policy, before = self.model, self.policy, self.site.members
        healths = {(name, "web", self.instance): Health[host.check] for name, host in self.hosts.items()}
        ports = [(f"10.0.0.{name[1]}", port) for name in NAMES for port in (80, 81)]
        old = policy.plan, set(policy.draining)
        update = self.site.decide(healths, ports if model.new_ports_accept else ())
        model.decide()
        lines = {server.member: (server.port, server.weight) for server in policy.plan.servers}
        assert lines == {host.name: host.line for host in model.configured}
        last = model.last_servers()
        drained = [host for host in model.configured if host.cause and host not in last]
        assert self.site.drained == {host.name: host.cause for host in drained}
        assert {member for member, _, _ in policy.snapshot.last_servers} == {host.name for host in last}
        assert (policy.snapshot.plan, policy.snapshot.draining) == (policy.plan, policy.draining)
        assert (update is None) == (old == (policy.plan, set(policy.draining)))
        assert model.now < policy.next_deadline() <= model.due_at
        if any(host.cause or host.is_missing for host in model.configured):
            assert policy.next_deadline() <= model.now + 1
            assert policy.needs_health(model.now)
        self.check_maintenance(drained, before - lines.keys())

    def check_maintenance(self, drained, removed):
        model = self.model
        closed = {host.name for host in drained if host.is_held}
        for host in drained if model.is_sticky else ():
            may_take_over = model.shortfall and host.may_still_run and model.now >= host.changed_at + 3.5
            if host.cause in ("LEAVING", "UNRESPONSIVE") or (host.cause == "GONE" and not may_take_over):
                closed.add(host.name)
        for name in self.site.members:
            self.closed_until.pop(name, None)
        if model.is_sticky and model.has_containers:
            self.closed_until |= dict.fromkeys(removed, model.now + 10)
            closed |= {name for name, until in self.closed_until.items() if model.now < until}
            closed |= {host.name for host in drained if host.is_disowned}
        states = self.site.states(
            has_sessions=model.is_sticky, may_abort_requests=True, requests_wait=model.wait > 0
        )
        assert names_of(states.maintenance) == closed
        stopping = {host.name for host in drained if host.deploy == "running"}
        assert names_of(states.when_idle) == (closed - stopping) | names_of(states.kept)
        unseen = {host.name for host in model.configured if host.status == "unseen"}
        assert names_of(states.undecided) == (unseen if model.now < self.started + 60 else set())
        for name in removed:
            has_failed = self.hosts[name].state == "failed" and self.hosts[name].is_missing
            self.removed_at[name] = model.now if has_failed else -inf
        kept = {name for name, at in self.removed_at.items() if model.now < at + 300}
        assert names_of(states.kept) - self.site.members == kept - self.site.members
        assert states.must_pass == (states.kept if model.wait else set())


test_servers_are_added_drained_and_removed_by_the_rules = model_test(Servers, runs=100, steps=80)


@given_choices(
    100,
    status=("alive", "suspect", "leaving", "left", "failed"),
    backend=("web", "api"),
    taken=("agent", "server", "nothing"),
    new=("n1", "n3"),
)
def test_even_the_last_server_is_removed_at_once_if_its_address_is_taken_over(status, backend, taken, new):
    site = Site()
    site.announce("n2", {"svc.web": "80"})
    site.run(5)
    site.depart("n2", status)
    site.run()
    address = "10.0.0.2:80" if taken == "server" else "81"
    site.announce(new, {f"svc.{backend}": address}, at="n2" if taken == "agent" else new)
    site.run()
    replaced = {
        "agent": ("suspect", "left", "failed"),
        "server": ("leaving", "left", "failed"),
        "nothing": (),
    }
    is_replaced = status in replaced[taken]
    assert ("n2" not in site.members) == is_replaced
    is_disputed = (taken, backend) == ("server", "web") and not is_replaced
    assert (new not in site.members) == is_disputed
    assert names_of(site.states(has_sessions=True).maintenance) == ({"n2"} if is_replaced else set())


@given_choices(40, address=("80", ":80", "10.0.0.7:80"), tags=({}, {"svc.other": "80"}, {"svc.other": "81"}))
def test_withdrawn_last_server_stays_unless_another_application_may_get_its_address(address, tags):
    site = Site()
    site.announce("n1", {"svc.web": address})
    site.run(5)
    site.announce("n1", tags)
    site.run(0.5)
    assert bool(site.members) == (address == "80" and tags.get("svc.other") != "80")
    site.announce("n1", {"svc.web": address})
    site.announce("n2", {"svc.web": "80"})
    site.run(5)
    assert (site.members, site.drained) == ({"n1", "n2"}, {})


@given_choices(30, order=list(permutations(NAMES)), maximum=(1, 2, 3))
def test_full_backend_admits_the_server_that_has_waited_longest(order, maximum):
    site = Site(maximum=maximum)
    for name in order:
        site.announce(name, {"svc.web": "80"})
        site.run(1)
    for index, name in enumerate(order):
        assert site.members == set(order[index : index + maximum])
        site.depart(name, "left")
        site.checks[name] = "REFUSED"
        site.run(1)


@given_choices(
    80,
    phase=("draining", "running", "failed"),
    claim=(0, 1),
    other=("UP", "DOWN", "UNKNOWN"),
    is_drained_too=RARELY,
)
def test_held_server_serves_only_before_its_deploy_runs_or_as_a_needed_fallback(
    phase, claim, other, is_drained_too
):
    site, tags = Site(), {"svc.web": "80", "svc.api": "81"}
    for name in ("n1", "n2"):
        site.announce(name, tags)
    site.run(6)
    drains = [Hold("drain", Kind.DRAIN, Phase.RUNNING, 0, (Target("web"),))] if is_drained_too else []
    site.announce("n1", with_holds(tags, [*drains, deploy(phase, claim=claim)]))
    site.checks["n2"] = other
    site.checks["n1"] = "DRAINED"
    site.run(1)
    may_serve = phase == "draining" or (phase, claim) == ("failed", 0)
    serves = may_serve and other == "DOWN" and not is_drained_too
    assert list(site.policy.draining) == ([] if serves else [("n1", "web", "")])


@given_choices(
    80,
    cause=("leaving", "draining", "running"),
    check=("UP", "UP", "DOWN"),
    seconds=(0, 1.75, 2, 4.75, 5),
    is_alone=BOTH,
)
def test_page_cookie_reaches_a_drained_server_only_in_its_grace_period(cause, check, seconds, is_alone):
    site = Site(page_backends=frozenset(["web"]), waits={"web": 12})
    for name in NAMES[: 1 if is_alone else 2]:
        site.announce(name, {"svc.web": "80"})
    site.run(5)
    site.checks["n1"] = check
    if cause == "leaving":
        site.depart("n1", cause)
    else:
        site.announce("n1", with_holds({"svc.web": "80"}, [deploy(cause)]))
    site.run(seconds)
    periods = {"draining": 2} if is_alone else {"draining": 5, "leaving": 5}
    is_open = check == "UP" and seconds < periods.get(cause, 0)
    assert names_of(site.states().maintenance) == (set() if is_open else {"n1"})
    updates = BalancerUpdates(None)
    kinds = [type(each).__name__ for each in updates.due(site.policy, site.rig.now)]
    assert kinds == ["Drain", "HeldServers", "Plan"]
    assert not list(updates.due(site.policy, site.rig.now))


HOSTS = {
    "10.0.0.1": "10.0.0.1",
    "172.31.0.1": "172.31.0.1",
    "::ffff:10.0.0.1": "10.0.0.1",
    "FD00::1": "fd00::1",
}
BAD_HOSTS = ("172.32.0.1", "127.0.0.1", "::ffff:127.0.0.1", "fd00:ec2::254")
PORTS, BAD_PORTS = ("1", "80", "65535"), ("0", "65536", "080", "80\n", "7946")
WEIGHTS, BAD_WEIGHTS = ("0", "1", "256"), ("257", "-1", "1\n")


@given_choices(
    40,
    host=HOSTS,
    port=PORTS,
    weight=WEIGHTS,
    by_role=BOTH,
    status=(MemberStatus.ALIVE, MemberStatus.LEAVING),
)
def test_member_becomes_a_server_exactly_if_all_its_values_are_valid(host, port, weight, by_role, status):
    listeners = frozenset([("0.0.0.0", 7946)])
    config = PlanConfig(weight_tag="w", own_listeners=listeners, own_hosts=frozenset(HOSTS.values()))

    def servers(host=host, port=port, weight=weight):
        tags = {"role": "backend", "port": port} if by_role else {"svc.web": port}
        plan = plan_members([MemberFact("a", status, host, tags | {"w": weight})], config).plan
        return [(each.host, str(each.port), str(each.weight)) for each in plan.servers]

    assert servers() == [(HOSTS[host], port, weight)]
    for field, values in {"host": BAD_HOSTS, "port": BAD_PORTS, "weight": BAD_WEIGHTS}.items():
        for value in values:
            assert not servers(**{field: value})
