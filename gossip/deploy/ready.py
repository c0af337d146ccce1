"""``gossip ready``: finds out whether every load balancer has this member's servers in rotation.

The command uses the check and the soak of a deploy. Unlike a deploy, it never succeeds without a
confirmation: a member that knows no load balancer is not ready. It changes nothing, except that
``--remember`` drains a rejected release (`gossip.deploy.rejection`).

``gossip admit`` takes the same steps for a new container, and ends that container's hold after the check.

A container's health check keeps the `Confirmation` of its first success. Later checks only probe the
services, so that an outage of the load balancers or the agent never makes an orchestrator kill applications.
They follow no redirect and request no asset, because they run every few seconds.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec import Struct

from gossip.deploy.balancers import IDLE_INTERVAL, known_balancers
from gossip.deploy.checks import Checks
from gossip.deploy.host import AgentLostError, CheckScope, ClusterView, DeployHost
from gossip.deploy.outcome import AWAITS_ADMISSION, NOT_CONFIRMED, Options, Result, RolloutError
from gossip.deploy.own_hold import OwnHold
from gossip.deploy.skips import NO_SKIPS
from gossip.deploy.steps import PROBE_INTERVAL, Steps, reasons
from gossip.drain.health_query import HEALTH, ONLY_BACKENDS, Severity, decode_health
from gossip.drain.hold_query import Verdict
from gossip.drain.holds import UNCHECKED_ID, Hold, Kind, Target, holds_in, labels
from gossip.drain.protocol import answers_queries
from gossip.drain.targets import all_targets, endpoints
from gossip.errors import ConfigError

CONFIRM_TIME = 5.0
"""Seconds that the load balancers get even if the command does not wait. They run a new health check."""
HEALTH_TIMEOUT = 1.0
"""Seconds that a load balancer gets to report the health of its own backends."""


class SoakFailedError(RolloutError):
    """The services were in rotation, and then did worse than their peers or became unhealthy."""


class Probe(Struct, frozen=True):
    """The local check of one endpoint."""

    address: str
    port: int
    paths: tuple[str, ...]  # as `Checks.paths_of` returns them
    headers: dict[str, str]


class Confirmation(Struct, frozen=True):
    """A successful check, with all that is needed to probe the same services without the agent."""

    message: str
    host: str = ""  # the address that the agent advertised
    probes: tuple[Probe, ...] = ()


async def ready(host: DeployHost, options: Options) -> Confirmation:
    """Wait for up to `options.up_timeout` until the services are in rotation, and then soak them.

    Raises:
        RolloutError: the member is not ready.
        AgentLostError: the agent does not respond.
    """
    deadline = host.now() + options.up_timeout
    view = await _wait_for_cluster(host, options, deadline)
    if _is_only_balancer(view, options):
        await _wait_for_backends(host, view.me.name)
        return Confirmation(f"load balancer {view.me.name} has joined the cluster")
    steps = await Steps.begin(host, options)
    steps.enter("check")
    checks = Checks(steps, needs_local_port=True)  # later checks have only that port to go by
    await _wait_for_services(steps, checks, deadline)
    is_new_container = options.replacement is not None
    if is_new_container:
        await _end_unchecked_hold(steps)
    await _wait_for_rotation(steps, max(deadline, host.now() + CONFIRM_TIME))
    if options.soak:
        try:
            await steps.soak(steps.targets)
        except RolloutError as error:
            raise SoakFailedError(Result.UNHEALTHY, str(error)) from None
    me = (await steps.own.view()).me
    if is_new_container and _unchecked_hold(me.tags, steps.targets):
        raise RolloutError(Result.UNHEALTHY, "the agent has restarted since the check: see its log")
    probes = tuple(
        Probe(*endpoint, checks.paths_of(target), checks.headers.get(target, {}))
        for target in steps.targets
        for endpoint in endpoints(me.tags, me.host, [target])
    )
    message = f"{labels(steps.targets)} in rotation at {', '.join(steps.confirmed_by)}"
    return Confirmation(message, me.host, probes)


async def still_ready(host: DeployHost, earlier: Confirmation, wait: float = 0.0) -> None:
    """Probe the services of an `earlier` success, which get `wait` seconds. No load balancer is involved.

    Raises:
        RolloutError: a service does not accept connections, or fails its ``--check``.
    """
    deadline = host.now() + wait
    problem = await _probe_again(host, earlier, earlier.host, deadline)
    if problem:
        # The container may have been moved to another network. Only now is the agent needed, which may hang.
        with suppress(AgentLostError):
            own_address = (await host.view()).me.host
            if own_address != earlier.host:
                problem = await _probe_again(host, earlier, own_address, deadline)
    if problem:
        raise RolloutError(Result.UNHEALTHY, problem)


async def _probe_again(host: DeployHost, earlier: Confirmation, own_address: str, deadline: float) -> str:
    """Return why a service of the member at `own_address` fails its local check, or ""."""
    for probe in earlier.probes:
        endpoint = (own_address if probe.address == earlier.host else probe.address, probe.port)
        for path in probe.paths:
            result = await host.probe(
                endpoint, path, probe.headers, deadline - host.now(), CheckScope.FIRST_RESPONSE, NO_SKIPS
            )
            if result.problem:
                return result.problem + (result.advice("--wait") if result.has_timed_out else "")
    return ""


def _is_only_balancer(view: ClusterView, options: Options) -> bool:
    """Return whether the member is a load balancer without servers of its own."""
    is_balancer = answers_queries(view.me.tags)
    return is_balancer and not options.services and not all_targets(view.me.tags, options.role_tag)


def _cluster_problem(view: ClusterView, options: Options) -> str | None:
    """Return why the member is not part of a site yet, or None if it is."""
    if known_balancers(view) and not _is_only_balancer(view, options):
        return None
    if not any(member.status == "alive" for member in view.others):
        return "this agent has not joined any other member: check its seeds and its key"
    if not known_balancers(view):
        return "the cluster has no gossip-lb load balancer: see 'gossip members'"
    return None


async def _wait_for_cluster(host: DeployHost, options: Options, deadline: float) -> ClusterView:
    """Wait until the agent runs and has joined. In a new container, the application starts first."""
    own = OwnHold(host)
    while True:
        view = await own.view(deadline - host.now())
        problem = _cluster_problem(view, options)
        if problem is None:
            return view
        if host.now() >= deadline:
            raise RolloutError(Result.UNCONFIRMED, problem)
        host.note_wait(f"start: still waiting for the cluster ({problem})")
        await host.sleep(PROBE_INTERVAL)


async def _wait_for_backends(host: DeployHost, name: str) -> None:
    """Give the load balancer `name` some time to put the servers that it has learned of into rotation.

    It is ready afterwards in any case, because a new site may not have a healthy server yet.
    """
    deadline = host.now() + CONFIRM_TIME
    while host.now() < deadline:
        responses = await host.query(HEALTH, ONLY_BACKENDS, [name], HEALTH_TIMEOUT)
        lines = decode_health(responses.get(name, b""))
        if lines and lines[0].severity in (Severity.OK, Severity.WARNING):
            return
        await host.sleep(IDLE_INTERVAL)


async def _wait_for_services(steps: Steps, checks: Checks, deadline: float) -> None:
    """Wait until the agent advertises the services, and they pass the local check."""
    while not steps.targets:
        try:
            await steps.choose()
        except ConfigError as error:  # the agent advertises a labelled container only once it is healthy
            steps.targets = ()
            problem = str(error).partition(". ")[0]
            if steps.host.now() >= deadline:
                raise RolloutError(Result.UNHEALTHY, problem) from None
            steps.note_wait(f"the services ({problem})")
            await steps.host.sleep(PROBE_INTERVAL)
    expects_hold = steps.options.replacement is not None and steps.options.check
    if expects_hold and not _unchecked_hold((await steps.own.view()).me.tags, steps.targets):
        steps.warn("this container was not drained at its start, so it serves clients before its check")
    await checks.learn_requests()
    if steps.options.replacement is not None and steps.options.replacement.old:
        await checks.choose_default_checks()
    unready = list(steps.targets)
    while unready:
        passed = await checks.wait_for_ready(unready, deadline, "--wait")
        unready = [target for target in unready if target not in passed]


def _unchecked_hold(tags: Mapping[str, str], targets: Sequence[Target]) -> Hold | None:
    return next((hold for hold in holds_in(tags) if hold.id == UNCHECKED_ID and hold.overlaps(targets)), None)


async def _end_unchecked_hold(steps: Steps) -> None:
    """End the hold with which a new container has started."""
    tags = (await steps.own.view()).me.tags
    unchecked = _unchecked_hold(tags, steps.targets)
    if unchecked is None:
        return
    # With --service, the container's other services are admitted without a check.
    whole_services = [target for target in unchecked.targets if not target.endpoint]
    # A killed update can leave the drain of a labelled container that had the same address.
    drains = [unchecked] if whole_services else [hold for hold in holds_in(tags) if hold.kind is Kind.DRAIN]
    await steps.own.publish(None, replacing=drains, targets=[*steps.targets, *whole_services])


async def _wait_for_rotation(steps: Steps, deadline: float) -> None:
    """Wait until at least one load balancer has the servers, and all that have them send them requests."""
    while True:
        poll = await steps.poll_use(steps.targets, deadline)
        unused = poll.pending | poll.having(Verdict.WITHHELD)
        if not unused and poll.having(Verdict.YES):
            steps.require_balancers(poll, Result.UNCONFIRMED)
            return
        if steps.host.now() >= deadline:
            why = reasons(unused or poll.reports) or "no load balancer responds"
            is_unchecked = _unchecked_hold((await steps.own.view()).me.tags, steps.targets) is not None
            code = AWAITS_ADMISSION if is_unchecked and steps.options.replacement is None else NOT_CONFIRMED
            # The update script of 0.12.0 searches for the words "not in rotation".
            raise RolloutError(Result.UNCONFIRMED, f"{labels(steps.targets)} not in rotation ({why})", code)
        await steps.host.sleep(IDLE_INTERVAL)
