"""Generate docs/reference/metrics.md from the metrics' help texts."""

from collections.abc import Iterable
from pathlib import Path

import trio

from gossip.agent.http.metrics import Metrics
from gossip.serving.exposition import Family
from lb.certificates.published import CertificateSet
from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.policy.view import WorkerView
from lb.status.certificates import certificate_metrics, certificate_report
from lb.status.metrics import (
    backend_metrics,
    connection_metric,
    policy_metrics,
    release_metrics,
    server_metrics,
    sync_metrics,
)
from lb.status.recent_changes import ChangeHistory
from tests.integration.agent.harness import running
from tests.unit.lb.policy.reconciler_harness import reconciler

PATH = Path(__file__).parents[2] / "docs" / "reference" / "metrics.md"
PAGE = """\
# Metrics

`tests/tools/metrics_reference.py` generates this page from the help texts at
[`/metrics`](../howto/watch-a-cluster.md#set-up-prometheus-and-grafana). Labels are in braces.

## Load balancers

See also [failing and overloaded](../howto/operate-haproxy.md#read-the-error-rate), and the
[states](failures.md#the-load-balancers-states).

{balancer}

## Load balancers with HTTPS

{certificates}

## All members

The `serf_` and `memberlist_` metrics have Serf's names, but Serf's queue metrics are summaries.

{agent}
"""


async def reference() -> str:
    """Return the whole page. The agent's metrics come from an agent on a loopback address."""
    async with running("reference", "127.137.1.6") as agent:
        of_agent = Metrics(agent, ()).of_agent()
    found = CertificateSet()
    certificates = certificate_metrics(found, certificate_report(found, (), 0))
    return PAGE.format(
        balancer=_lists(_of_empty_balancer()), certificates=_lists(certificates), agent=_lists(of_agent)
    )


def _of_empty_balancer() -> list[Family]:
    return [
        *backend_metrics(()),
        *release_metrics((), (), ()),
        *server_metrics(AssessedPoll(ErrorRates(), WorkerView(), 0), []),
        *policy_metrics(reconciler().snapshot, ChangeHistory()),
        connection_metric(0),
        *sync_metrics(has_fault=False, drifted=0, swaps=0),
    ]


def _lists(families: Iterable[Family]) -> str:
    """Return a list of the metrics of each type."""
    by_kind: dict[str, list[str]] = {}
    for family in families:
        by_kind.setdefault(family.kind, []).append(f"- `{family.name}{_labels(family)}`: {family.help}")
    return "\n\n".join(f"{kind.title()}s:\n\n" + "\n".join(lines) for kind, lines in by_kind.items())


def _labels(family: Family) -> str:
    names = family.label if isinstance(family.label, str) else ",".join(family.label)
    return f"{{{names}}}" if names else ""


if __name__ == "__main__":
    PATH.write_text(trio.run(reference))
