"""A `DeployHost` on a virtual clock, whose load balancers respond as the test says."""

from gossip.deploy.deploy import deploy
from gossip.deploy.host import AgentLostError, ClusterView, MemberView, ProbeResult
from gossip.deploy.outcome import Options
from gossip.deploy_host.real_host import run_blocking
from gossip.drain import hold_query, protocol
from gossip.drain.hold_query import HoldRequest, Question, Report, Verdict
from gossip.drain.holds import Hold, Kind, Phase, Target, holds_in, with_holds
from gossip.drain.targets import parse_target
from gossip.serf.tags import encode_tags
from gossip.system.http_check import RESPONSE_TIMEOUT

WEB, API = {"svc.web": "80"}, {"svc.api": "81"}
YES = Report(Verdict.YES, has_http_check=True)
EPOCH = 1000.0
MAX_TIME = 3000.0
"""Seconds after which a command counts as stuck."""


def hold(phase, hold_id="other", targets=("web",), kind=Kind.DEPLOY, since=0):
    return Hold(hold_id, kind, Phase(phase), since, tuple(Target(*each.split("=")) for each in targets))


class VirtualHost:
    """The host web-1, with one load balancer. By default its command replaces the services, which then work.

    `reports` has the response to each question or other query: a value, None for no response, or a function
    of the load balancer's name that returns one. A service's name has the response about its servers.
    `events` lists each phase of the hold, and the command.
    """

    def __init__(self, tags=WEB, version=protocol.VERSION):
        self.time = 0.0
        self.tags = dict(tags)
        self.others = {}
        self.reports = {protocol.DRAIN: protocol.DRAINED, protocol.USE: protocol.USED}
        self.requests, self.probes, self.lines, self.events = [], [], [], []
        self.broken = set()  # ports
        self.replaces = {80, 81}
        self.exit_code, self.command_time, self.start_error, self.leftover_time = 0, 1.0, "", 0.0
        self.on_command = lambda: None
        self.probe_warning = ""
        self.response_times = {}  # by port
        self.overloaded = set()  # ports that listen, but accept no connection
        self.is_agent_up, self.connection, self.has_output = True, 0, True
        self.join_problem = ""
        self.gone_lately = set()
        self._command_ends = None
        self._timers = []
        if version:
            self.add_balancer("lb", version)

    def add_balancer(self, name, version=protocol.VERSION, status="alive"):
        self.others[name] = MemberView(name, status, {protocol.TAG: str(version)})

    def add_host(self, name, *holds, status="alive"):
        self.others[name] = MemberView(name, status, with_holds(WEB, holds))

    def set_hold(self, new):
        self.tags = with_holds(self.tags, [*(each for each in self.holds if each.id != new.id), new])

    def end_hold(self, hold_id):
        self.tags = with_holds(self.tags, [each for each in self.holds if each.id != hold_id])

    @property
    def holds(self):
        return holds_in(self.tags)

    def at(self, time, action=None, **changes):
        """Call `action`, or set attributes, when the clock reaches `time`."""
        self._timers.append((time, action or (lambda: vars(self).update(changes))))

    def run(self, procedure=deploy, *services, hold_id="x", **options):
        return run_blocking(
            procedure(self, Options(id=hold_id, services=tuple(map(parse_target, services)), **options))
        )

    # --- the methods of `DeployHost`

    def now(self):
        return self.time

    def wall_time(self):
        return EPOCH + self.time

    def random(self):
        return 0.5

    def log(self, text):
        self.lines.append(text)

    def note_wait(self, text):
        self.wait = text

    def warn(self, warning):
        self.log(warning.line)

    async def sleep(self, seconds):
        self.time += seconds
        assert self.time < MAX_TIME, self.lines
        for timer in [each for each in self._timers if each[0] <= self.time]:
            self._timers.remove(timer)
            timer[1]()

    def _require_agent(self):
        if not self.is_agent_up:
            raise AgentLostError("the agent does not respond")

    async def view(self):
        self._require_agent()
        me = MemberView("web-1", "alive", dict(self.tags), "10.0.0.1")
        return ClusterView(me, list(self.others.values()), self.connection, self.join_problem)

    async def recently_gone(self, _seconds):
        return self.gone_lately

    async def change_tags(self, tags, delete, *, wait):
        self._require_agent()
        changed = {tag: value for tag, value in {**self.tags, **tags}.items() if tag not in delete}
        encode_tags(changed)  # raises if they are too long
        self.tags = changed
        self.events += [each.phase for each in holds_in(tags)]
        assert wait is any(each.phase is Phase.FAILED for each in holds_in(tags))

    async def query(self, name, payload, members, seconds):
        self._require_agent()
        request = hold_query.decode(payload, HoldRequest) if name == hold_query.NAME else (name, payload)
        self.requests.append(request)
        wanted = self.reports.get(request.question if name == hold_query.NAME else name, YES)
        if name == hold_query.NAME and request.question is Question.SERVERS:
            wanted = self.reports.get(request.targets[0].service if request.targets else None, wanted)
        reports = {member: wanted(member) if callable(wanted) else wanted for member in members}
        await self.sleep(seconds if None in reports.values() else 0.01)
        encode = hold_query.encode if name == hold_query.NAME else bytes
        return {member: encode(report) for member, report in reports.items() if report is not None}

    async def probe(self, endpoint, check, headers, wait, _scope, _skips):
        self.probes.append((endpoint, check, headers))
        if check and (needed := self.response_times.get(endpoint[1])):
            wait = max(wait, RESPONSE_TIMEOUT)
            await self.sleep(min(needed, wait))
            if needed > wait:
                return ProbeResult("no response", has_timed_out=True)
        if endpoint[1] in self.overloaded:
            return ProbeResult("timed out")
        if {endpoint[1], check} & self.broken:
            return ProbeResult("refused", self.probe_warning)
        return ProbeResult(warning=self.probe_warning, status=200 if check else 0)

    def listener(self, endpoint):
        if endpoint[1] in self.overloaded:
            return True
        return self._command_ends is not None and endpoint[1] in self.replaces

    def is_output_closed(self):
        return not self.has_output

    def start_command(self):
        if not self.start_error:
            self.events.append("command")
            self._command_ends = self.time + self.command_time
            self.on_command()
        return self.start_error

    async def wait_for_command(self, seconds):
        await self.sleep(seconds)
        return self.exit_code if self.time >= self._command_ends else None

    def poll_leftover_processes(self):
        return self.time < self._command_ends + self.leftover_time
