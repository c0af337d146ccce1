"""One load balancer's real policy and `DrainQueries` on a virtual clock. The test plays hosts and proxy."""

from msgspec.structs import replace

from gossip.drain import hold_query
from gossip.drain.hold_query import HoldRequest, Question, Report
from gossip.drain.holds import Hold, Kind, Phase, Target, holds_in, with_holds
from gossip.serf.effects import MemberUpdated
from gossip.serf.queries import IncomingQuery
from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.policy.health import Health
from lb.policy.plan import PlanConfig
from lb.policy.reconciler import Reconciler
from lb.policy.server_set import ServerSet, SettleConfig
from lb.policy.view import Check, CheckState, ServerName, ServerView, Traffic, WorkerView
from lb.queries.backend_hosts import Snapshot
from lb.queries.drain_progress import IDLE_POLLS
from lb.queries.hold_inquiry import Blockers
from lb.queries.open_queries import MAX_WAIT, DrainQueries
from tests.unit.serf.harness import Rig

WEB = {"svc.web": "80"}
UP = ServerView(Traffic.ACTIVE, Health.UP, Check(CheckState.PASSED, is_http=True), responses=0)
DOWN = replace(UP, traffic=Traffic.DOWN, health=Health.DOWN, check=Check(CheckState.FAILED, "code 503"))
DRAINED = replace(UP, traffic=Traffic.DRAINED, health=Health.DRAINED)
MAINTENANCE = replace(UP, traffic=Traffic.MAINTENANCE, health=Health.IDLE)


class Balancer:
    """Knows `count` hosts of the service web, named a, b and so on. `hosts` has other hosts or tags."""

    def __init__(self, count=3, hosts=None, min_backends=1, **settings):
        hosts = dict.fromkeys("abcdefghij"[:count], WEB) | (hosts or {})
        self.rig = Rig(members=hosts)
        self.error_rates = ErrorRates()
        config = PlanConfig(backends=("web", "api"), **settings)
        self.decisions = Reconciler(
            ServerSet(SettleConfig(min_backends=min_backends)), config, lambda _: None
        )
        self.views = {}
        self._incarnations = dict.fromkeys(hosts, 1)
        self.restart()
        for name, tags in hosts.items():
            self.retag(name, tags)
        self.wait(10.0)
        self.views = {server.full_name: UP for server in self.decisions.plan.servers}
        self.wait(10.0)

    @property
    def now(self):
        return self.rig.now

    def restart(self):
        """Forget everything that is not in the members' tags."""
        self.queries = DrainQueries(self.decisions, self.error_rates, self.now)
        self.decisions.on_member = [self.queries.observe]

    def wait(self, seconds):
        self.rig.now += seconds
        self.decide()

    def decide(self):
        self.decisions.begin(self.rig.node, self.now)
        servers = self.decisions.plan.servers
        healths = {
            each.key: self.views[each.full_name].health for each in servers if each.full_name in self.views
        }
        self.decisions.handle_timeout(healths, self.now)
        self.error_rates.observe(WorkerView(taken_at=self.now, servers=dict(self.views)))

    def exclude(self, cause, *subjects):
        self.decisions.exclude(cause, dict.fromkeys(subjects).items())
        self.decide()

    # --- the hosts

    def tags(self, name):
        return self.rig.node.member(name).tags

    def retag(self, name, tags):
        self._incarnations[name] += 1
        self.rig.retag(name, self._incarnations[name], **tags)
        self.decisions.observe([MemberUpdated(self.rig.node.member(name))], self.now)
        self.decide()

    def fail(self, name):
        self.rig.fail(name, self._incarnations[name])
        self.decide()

    def hold(self, name, phase, hold_id="x", targets=("web",), kind=Kind.DEPLOY):
        """Put a hold of the host `name` into `phase`, or end it if that is None."""
        holds = {hold.id: hold for hold in holds_in(self.tags(name))}
        if phase is None:
            del holds[hold_id]
        else:
            self.rig.now += 0.001
            since = holds[hold_id].since if hold_id in holds else round(self.now * 1000)
            held = tuple(Target(*text.split("=")) for text in targets)
            holds[hold_id] = Hold(hold_id, kind, Phase(phase), since, held)
        self.retag(name, with_holds(self.tags(name), holds.values()))

    # --- the proxy

    def show(self, name, view, backend="web", **changes):
        self.views[ServerName(backend, name)] = replace(view, **changes)
        self.decide()

    def serve(self, name, responses, errors=0):
        view = self.views[ServerName("web", name)]
        self.show(name, view, responses=view.responses + responses, errors=view.errors + errors)

    # --- queries

    def send(self, name, query_name, payload, timeout=MAX_WAIT):
        member = self.rig.node.member(name)
        address = member.alive.addr, member.alive.port
        query = IncomingQuery(1, 1, query_name, payload, name, *address, 0, self.now + timeout)
        self.queries.add(query, member, self.now)

    def poll(self, times=1, blocker="", fault=""):
        """Return the payloads of the responses after so many polls."""
        polls = (self.queries.respond(self.views, self.now, Blockers(blocker, fault)) for _ in range(times))
        return [response.payload for responses in polls for response in responses]

    def ask(self, name, question, hold_id="x", targets=("web",), blocker="", fault="", **fields):
        request = HoldRequest(
            question, hold_id, tuple(Target(*text.split("=")) for text in targets), **fields
        )
        self.send(name, hold_query.NAME, hold_query.encode(request))
        [payload] = self.poll(blocker=blocker, fault=fault)
        return hold_query.decode(payload, Report)

    def turn(self, name, hold_id="x", targets=("web",), **fields):
        """Ask for a turn. A deploy that has no hold yet gets one that claims the turn."""
        if all(hold.id != hold_id for hold in holds_in(self.tags(name))):
            self.hold(name, Phase.CLAIMING, hold_id, targets)
        return self.ask(name, Question.TURN, hold_id, targets, **fields)

    def drain(self, name, hold_id="x", **fields):
        """Return the report on a drain after as many polls as an idle server needs."""
        return [self.ask(name, Question.DRAIN, hold_id, **fields) for _ in range(IDLE_POLLS)][-1]

    def snapshot(self):
        return Snapshot(self.decisions.snapshot, self.views, self.error_rates, self.queries.history, self.now)

    def stopped_releases(self):
        poll = AssessedPoll(self.error_rates, WorkerView(servers=self.views or {}), self.now)
        return self.snapshot().stopped_releases("web", poll)
