"""Runs the operator commands of a scenario that concern ``gossip deploy``.

A load balancer takes part if it has the tag ``lb_drain=4``, and its default cookie is then "sticky". Server
hosts need the tags ``pool`` and ``outlives=agent``. `lb.sim.deploy_host` simulates each deploy's process.
RELEASE is a `Release`, and the deploy's command runs for TAKES seconds::

    gossip-deploy HOST RELEASE TAKES WARM [check] [soak] [force] [patient] [unchecked] [as=NAME]
                                     "patient" lengthens ``--drain-timeout``, "unchecked" turns the
                                     default check off, and NAME is ``--release``
    rollout HOST,HOST SLOTS RETRIES RELEASE TAKES WARM [flags]
                                     a runner deploys SLOTS hosts at a time, and ignores failures
    kill-deploy, stop-deploy, close-output HOST    the oldest deploy gets SIGKILL, SIGTERM or a closed pipe
    gossip-cancel HOST SERVICE       as ``gossip cancel``
    gossip-admit HOST OLD            as ``gossip admit --soak 5s --replaces OLD``
    in-phase PHASE DELAY COMMAND     run COMMAND once, after the next deploy enters PHASE; "@" is its host
    isolate HOST LASTS               cut HOST off from all other hosts
    end-when-idle SECONDS            skip to the end of the fault phase after so long without activity
    expect-reached NAME HOSTS        fail if that release has run on more than HOSTS hosts
    expect-deploys ended|succeeded   fail unless every deploy has done so
"""

from collections import deque
from collections.abc import Mapping, Sequence
from functools import partial
from math import inf

from gossip.deploy.cancel import cancel
from gossip.deploy.deploy import deploy as run_deploy
from gossip.deploy.host import DeployHost
from gossip.deploy.outcome import DeployOutcome, Options, RolloutError
from gossip.deploy.ready import ready
from gossip.drain.hold_query import Replacement
from gossip.drain.holds import Phase, Target
from gossip.drain.releases import deploy_id
from gossip.serf.effects import Effect
from gossip.sim.cluster import NO_HOST, Cluster
from gossip.sim.executor import BLOCKED
from gossip.sim.host import Host
from gossip.sim.network import NetworkFault
from lb.sim.balancer import SimulatedBalancer
from lb.sim.deploy_host import DeployCommand, SimulatedDeploy, Site
from lb.sim.deploy_invariants import DeployCheck
from lb.sim.hold_keeper import SimulatedHoldKeeper
from lb.sim.recovery_invariant import RecoveryCheck
from lb.sim.rollout_invariants import RolloutCheck
from lb.sim.servers import Release, Servers

STEP_TIMEOUT = 15.0
"""The ``--drain-timeout`` and ``--up-timeout`` of a deploy.

``--turn-timeout`` keeps its long default, so that it cannot hide a deadlock.
"""
LONG_DRAIN_TIMEOUT = 60.0
"""With this ``--drain-timeout``, a deploy waits until an unreachable load balancer counts as absent."""
SOAK_TIME = 5.0
DEPLOYING_HOST = "@"
"""In the command of ``in-phase``, this stands for the host whose hold has entered the phase."""
NAMED = "as="
"""The prefix of the flag that stands for ``--release``."""
_INTERRUPTIONS = {
    "close-output": SimulatedDeploy.close_output,
    "kill-deploy": SimulatedDeploy.kill,
    "stop-deploy": SimulatedDeploy.terminate,
}
_NO_COMMAND = DeployCommand(Release.GOOD, 0.0, 0.0)


async def _admit(host: DeployHost, options: Options) -> None:
    try:
        host.log(f"ready: {(await ready(host, options)).message}")
    except RolloutError as error:
        host.log(f"not ready: {error}")


class Deploys:
    """All deploys of a run. `started_so_far` has them in the order of their start."""

    def __init__(
        self, cluster: Cluster, servers: Servers, balancers: Mapping[str, SimulatedBalancer], log: deque[str]
    ) -> None:
        self.started_so_far: list[SimulatedDeploy] = []
        self.active_at = 0.0  # when there last was a scenario event, a deploy or an outage of the database
        self.idle_limit = inf  # seconds after that time at which the fault phase ends
        self._others: list[SimulatedDeploy] = []  # ``gossip cancel`` and ``gossip admit``
        self._agents: dict[str, SimulatedHoldKeeper] = {}
        self._triggers: list[tuple[Phase, float, str]] = []  # the phase, the delay and the command
        self._site = Site(cluster, servers, self._agents, log)
        self.check = DeployCheck(self._site, balancers, self.started_so_far)
        self._rollout = RolloutCheck(self._site, balancers, self.started_so_far)
        self.recovery = RecoveryCheck(self._site, balancers, self.started_so_far)

    def started(self, host: Host) -> None:
        """Start keeping the holds of the agent that has just started on `host`."""
        self._agents[host.name] = SimulatedHoldKeeper(self._site.cluster, host, self._site.log)
        self._agents[host.name].on_phase = partial(self._trigger, host.name)

    def observe(self, host: Host, effects: Sequence[Effect]) -> None:
        """Pass the effects of an agent to the deploys on its host."""
        for process in (*self.started_so_far, *self._others):
            if process.host_name == host.name and process.is_running:
                process.observe(effects)

    def note_tick(self) -> None:
        """Check the invariants that depend on time, and record whether the site is idle."""
        self._rollout.note_tick()
        self.recovery.note_tick()
        is_deploying = any(each.is_running or each.is_command_running for each in self.started_so_far)
        if is_deploying or self._site.servers.shared_faults.database_outages:
            self.active_at = self._site.cluster.now

    def handle_event(self, what: str) -> None:
        """Run the scenario event `what` if it concerns deploys. Ignore any other event."""
        self.active_at = self._site.cluster.now
        actor, *words = what.split()
        if actor == NO_HOST:
            self._handle_process_command(words)
            self._handle_site_command(words)

    def _handle_process_command(self, words: Sequence[str]) -> None:
        match words:
            case ["gossip-deploy", name, *arguments]:
                self._start(name, arguments)
            case ["rollout", names, slots, retries, *arguments]:
                jobs = deque((name, int(retries)) for name in names.split(","))
                for _ in range(int(slots)):
                    self._start_job(jobs, arguments)
            case ["gossip-cancel", name, service]:
                options = Options(id=f"c{len(self._others)}", services=(Target(service),))
                self._others.append(SimulatedDeploy(self._site, name, cancel, options, _NO_COMMAND))
                self._others[-1].resume()
            case ["gossip-admit", name, old]:
                step = Replacement(old=(old,))
                options = Options(id=f"a{len(self._others)}", soak=SOAK_TIME, replacement=step)
                self._others.append(SimulatedDeploy(self._site, name, _admit, options, _NO_COMMAND))
                self._others[-1].resume()
            case ["close-output" | "kill-deploy" | "stop-deploy" as verb, name]:
                for deploy in self._running_on(name)[:1]:
                    _INTERRUPTIONS[verb](deploy)

    def _handle_site_command(self, words: Sequence[str]) -> None:
        match words:
            case ["in-phase", phase, delay, *command]:
                self._triggers.append((Phase(phase), float(delay), " ".join(command)))
            case ["end-when-idle", seconds]:
                self.idle_limit = float(seconds)
            case ["isolate", name, duration]:
                self._isolate(name, float(duration))
            case ["expect-deploys", "ended" | "succeeded" as state]:
                self.check.expect_ended(must_succeed=state == "succeeded")
            case ["expect-reached", release, hosts]:
                self._rollout.expect_reached(release, at_most=int(hosts))

    def _trigger(self, name: str, entered: Phase) -> None:
        """Schedule the commands that wait for the phase which a hold of the host `name` has `entered`."""
        cluster = self._site.cluster
        for phase, delay, command in self._triggers:
            if phase is entered:
                what = command.replace(DEPLOYING_HOST, name)
                cluster.schedule.at(cluster.now + delay, partial(cluster.note, NO_HOST, what))
        self._triggers = [each for each in self._triggers if each[0] is not entered]

    def _isolate(self, name: str, duration: float) -> None:
        cluster = self._site.cluster
        others = tuple(other for other in cluster.hosts if other != name)
        fault = NetworkFault(BLOCKED, (name,), others, both_ways=True)
        cluster.network.impose(fault)
        cluster.schedule.at(cluster.now + duration, partial(cluster.network.lift, fault))

    def _running_on(self, name: str) -> list[SimulatedDeploy]:
        return [deploy for deploy in self.started_so_far if deploy.host_name == name and deploy.is_running]

    def _start_job(self, jobs: deque[tuple[str, int]], arguments: Sequence[str]) -> None:
        """Use one slot of a runner that ignores failures. Each job is a host and its remaining retries."""
        if not jobs:
            return
        name, retries = jobs.popleft()

        def start_next(outcome: DeployOutcome) -> None:
            if outcome.exit_code and retries:
                jobs.appendleft((name, retries - 1))
            self._start_job(jobs, arguments)

        self._start(name, arguments).on_exit.append(start_next)

    def _check_command(self, deploy: SimulatedDeploy) -> None:
        self.check.check_command(deploy)
        self._rollout.check_command(deploy)

    def _start(self, name: str, arguments: Sequence[str]) -> SimulatedDeploy:
        behaviour, duration, startup_time, *flags = arguments
        command = DeployCommand(Release(behaviour), float(duration), float(startup_time))
        release = next((flag.removeprefix(NAMED) for flag in flags if flag.startswith(NAMED)), None)
        options = Options(
            id=deploy_id(f"d{len(self.started_so_far)}", release),
            force="force" in flags,
            drain_timeout=LONG_DRAIN_TIMEOUT if "patient" in flags else STEP_TIMEOUT,
            up_timeout=STEP_TIMEOUT,
            check=("/health",) if "check" in flags else (),
            check_ignore=("/",) if "unchecked" in flags else (),
            soak=SOAK_TIME if "soak" in flags else 0.0,
        )
        deploy = SimulatedDeploy(self._site, name, run_deploy, options, command)
        deploy.on_command = partial(self._check_command, deploy)
        deploy.on_exit.append(partial(self.check.check_exit, deploy))
        self.started_so_far.append(deploy)
        self._site.servers.deployed.add(name)
        deploy.resume()
        return deploy
