"""Decides which services get the default check: ``GET /`` must return a status below 500.

A command applies it, in addition to any ``--check``, to each HTTP service that met this condition before. Any
other service is *exempt*, because a healthy site may lack such a page.

After a failed deploy, the running release shows nothing about the site. So a deploy notes the exempt services
in its hold, and its retry checks all other services.
"""

from collections.abc import Iterator, Sequence

from gossip.deploy.host import ClusterView, ProbeResult
from gossip.drain.hold_query import Replacement
from gossip.drain.holds import Phase, Target, holds_in
from gossip.drain.targets import Endpoint, endpoints

PATH = "/"
BEFORE_TIME = 10.0
"""Seconds for the request to a service's running release. A hung release delays its repair by that much."""


def passes(result: ProbeResult) -> bool:
    """Return whether `result` passes the default check."""
    return 0 < result.status < 500


def is_retry(view: ClusterView, target: Target) -> bool:
    """Return whether a deploy of `target` has failed in which `target` was not exempt."""
    failed = (hold for hold in holds_in(view.me.tags) if hold.phase is Phase.FAILED)
    return any(hold.overlaps([target]) and target.service not in hold.exempt for hold in failed)


def running_servers(view: ClusterView, target: Target, step: Replacement | None) -> Sequence[Endpoint]:
    """Return where the release runs that the command replaces. `step` is that of ``gossip admit``."""
    if step is None:
        return endpoints(view.me.tags, view.me.host, [target])
    return list(_old_containers(view, target.service, step))


def _old_containers(view: ClusterView, service: str, step: Replacement) -> Iterator[Endpoint]:
    instances = [Target(*name.split("=", 1)) for name in step.old if name.startswith(f"{service}=")]
    yield from endpoints(view.me.tags, view.me.host, instances)
    for member in view.others:
        if member.name in step.old:
            # Another member must not direct this host's requests to a third party.
            found = endpoints(member.tags, member.host, [Target(service)])
            yield from (endpoint for endpoint in found if endpoint[0] == member.host)
