"""``gossip deploy`` with several services, instances or load balancers, and with events between its steps."""

import signal

import pytest
from msgspec.structs import replace

from gossip.deploy.deploy import deploy
from gossip.deploy.outcome import Result
from gossip.deploy.steps import YIELD_AFTER
from gossip.deploy_host.real_host import SIGNALS, RealHost
from gossip.drain.hold_query import Counters, Question, Report, Verdict
from gossip.drain.holds import Kind
from gossip.drain.releases import releases_in
from tests.unit.deploy.virtual_host import API, WEB, YES, VirtualHost, hold

INSTANCES = {"svc.web": "80 82 83"}


@pytest.fixture
def host():
    """A host with two services and two load balancers."""
    host = VirtualHost(WEB | API)
    host.add_balancer("lb-2")
    return host


# --- several services and instances


@pytest.mark.parametrize(("port", "drained"), [(80, "web"), (81, "api")])
def test_a_service_that_starts_returns_with_its_new_release_although_another_does_not(host, port, drained):
    host.tags |= {"rel.web": "v1", "rel.api": "v1"}
    host.broken = {port}
    assert host.run(hold_id="x:v2").drained == (drained,)
    assert releases_in(host.tags) == {"api": "v2", "web": "v2"}


@pytest.mark.parametrize(
    ("service", "port", "drained"),
    [*(("web", port, ("web",)) for port in (80, 82, 83)), ("web=82", 82, ("web=82",)), ("web=82", 80, ())],
)
def test_every_instance_that_is_deployed_must_be_ready(service, port, drained):
    host = VirtualHost(INSTANCES)
    host.broken = {port}
    outcome = host.run(deploy, service)
    assert (outcome.result, outcome.drained) == (Result.UNHEALTHY if drained else Result.OK, drained)


@pytest.mark.parametrize("port", [80, 82, 83])
def test_a_failed_command_that_has_replaced_any_instance_leaves_the_service_drained(port):
    host = VirtualHost(INSTANCES)
    host.exit_code, host.replaces = 1, {port}
    assert host.run().drained == ("web",)


def test_a_repair_of_one_service_leaves_the_other_failed_service_drained(host):
    host.set_hold(hold("failed", "f:v2", targets=("api", "web")))
    assert host.run(deploy, "web", hold_id="x:v1").exit_code == 0
    assert [(each.phase, each.services) for each in host.holds] == [("failed", "api")]
    assert releases_in(host.tags) == {"api": "v2", "web": "v1"}


def test_a_service_that_an_operator_has_drained_does_not_spare_the_other_its_health_check(host):
    host.set_hold(hold("running", targets=("api",), kind=Kind.DRAIN))
    host.reports[Question.USE] = Report(Verdict.UNHEALTHY)
    outcome = host.run()
    assert (outcome.result, outcome.drained) == (Result.UNHEALTHY, ("api", "web"))


# --- several load balancers


@pytest.mark.parametrize("is_required", [True, False])
@pytest.mark.parametrize("phase", ["claiming", "draining", "running", "checking"])
def test_a_load_balancer_that_is_lost_at_any_step_fails_the_deploy_only_if_required(host, phase, is_required):
    def report(name):
        if name == "lb" or phase not in host.events:
            return YES
        host.add_balancer(name, status="failed")
        return None

    host.reports = dict.fromkeys(Question, report)
    outcome = host.run(require_all_balancers=is_required)
    failure = Result.UNCONFIRMED if phase == "checking" else Result.NOT_STARTED
    assert (outcome.result, outcome.absent_balancers) == (failure if is_required else Result.OK, ("lb-2",))
    assert ("command" in host.events, host.tags) == (outcome.result is not Result.NOT_STARTED, WEB | API)


@pytest.mark.parametrize("slow", ["lb", "lb-2"])
@pytest.mark.parametrize(
    ("question", "verdict", "step"),
    [
        (Question.TURN, Verdict.QUEUED, "turn"),
        (Question.DRAIN, Verdict.BUSY, "drain"),
        (Question.USE, Verdict.PENDING, "check"),
    ],
)
def test_each_step_waits_for_the_slowest_load_balancer(host, slow, question, verdict, step):
    host.reports[question] = lambda name: Report(verdict) if name == slow and host.time < 20 else YES
    outcome = host.run()
    assert (outcome.exit_code, outcome.phases[step] > 15) == (0, True)


@pytest.mark.parametrize("witness", ["lb", "lb-2"])
@pytest.mark.parametrize("fault", ["down", "5xx"])
def test_a_soak_rejects_a_fault_that_only_one_load_balancer_sees(host, witness, fault):
    def report(name):
        if name != witness or host.time < 4:
            return YES
        count = int(10 * host.time)
        failing = replace(YES, counters={"web": Counters(count, count, count, 0)})
        return failing if fault == "5xx" else Report(Verdict.UNHEALTHY)

    host.reports[Question.USE] = report
    outcome = host.run(deploy, "web", soak=10)
    assert (outcome.result, outcome.drained) == (Result.UNHEALTHY, ("web",))


# --- events between two steps


def test_a_load_balancer_that_joins_during_the_drain_must_confirm_it_too(host):
    reports = {"lb-3": Report(Verdict.PENDING)}
    host.reports[Question.DRAIN] = lambda name: reports.get(name, YES if host.time > 5 else None)
    host.at(1, lambda: host.add_balancer("lb-3"))
    assert (host.run().result, "command" in host.events) == (Result.NOT_STARTED, False)


def test_all_attempts_of_a_host_that_cannot_be_spared_share_one_drain_timeout(host):
    host.reports[Question.DRAIN] = Report(Verdict.NEEDED, waiting=1)
    assert host.run(drain_timeout=3.5 * YIELD_AFTER).result is Result.NOT_STARTED
    assert (host.events.count("draining"), host.tags) == (4, WEB | API)


def test_requests_get_the_whole_drain_timeout_after_the_host_has_let_others_go_first(host):
    timeout = 3.5 * YIELD_AFTER

    def report(_balancer):
        is_spared = host.events.count("draining") == 4
        return Report(Verdict.BUSY, requests=3) if is_spared else Report(Verdict.NEEDED, waiting=1)

    host.reports[Question.DRAIN] = report
    host.run(drain_timeout=timeout)
    assert any(f"3 requests still open after {timeout:.0f} s" in line for line in host.lines), host.lines


@pytest.fixture
def signal_handlers():
    """Handle signals as the command does. The test run may have been started with some of them ignored."""
    before = {number: signal.signal(number, signal.SIG_DFL) for number in SIGNALS}
    RealHost(("", ""), "x", print, None).handle_signals()
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.parametrize("second", SIGNALS)
def test_a_second_signal_does_not_interrupt_the_cleanup(host, signal_handlers, second):
    change_tags = host.change_tags

    async def signal_and_change(*arguments, **options):
        signal.raise_signal(second)
        await change_tags(*arguments, **options)

    host.reports[Question.DRAIN] = Report(Verdict.BUSY)
    host.at(1, change_tags=signal_and_change)
    host.at(2, lambda: signal.raise_signal(signal.SIGINT))
    assert (host.run().exit_code, host.tags) == (130, WEB | API)
