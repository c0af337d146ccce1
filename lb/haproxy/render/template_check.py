"""Tries a template before it is needed: with servers, because mistakes in their lines show with them only."""

from itertools import pairwise

from gossip.errors import ConfigError
from gossip.serf.members import MemberStatus
from lb.haproxy.config.parser import sections
from lb.haproxy.render.managed_block_renderer import MarkedRenderer
from lb.haproxy.render.renderer import ConfigRenderer
from lb.policy.plan import MemberFact, Plan, PlanConfig, plan_members

HOSTS = ("10.0.0.1", "10.0.0.2", "fd00::3")


def sample(config: PlanConfig) -> Plan:
    """Return a plan with made-up servers in each backend."""
    rules = PlanConfig(backend_tag="backend", weight_tag="weight", backends=config.backends)
    facts = [
        MemberFact(
            f"check-{index}-{number}",
            MemberStatus.ALIVE,
            host,
            {"role": "backend", "port": str(8000 + number), "backend": backend, "weight": str(number)},
        )
        for index, backend in enumerate(config.backends)
        for number, host in enumerate(HOSTS)
    ]
    return plan_members(facts, rules).plan


def rehearse(renderer: ConfigRenderer, config: PlanConfig, admin_socket: str) -> bytes:
    """Return the file for made-up servers.

    Raises:
        ConfigError: it cannot be rendered, depends on members outside their lines, or HAProxy could not be
            asked about it.
    """
    plan = sample(config)
    content = renderer.render(plan).content
    findings = list(renderer.inspect(content, plan))
    # A person's file gets the socket, unless another file of the same HAProxy has it.
    if not isinstance(renderer, MarkedRenderer) and not _has_admin_socket(content, admin_socket):
        findings.append(
            f"it has no socket for commands: add 'stats socket {admin_socket} mode 660 level admin' to global"
        )
    if findings:
        raise ConfigError(f"cannot use the template: {'; '.join(findings)}")
    return content


def _has_admin_socket(content: bytes, path: str) -> bool:
    """Return whether HAProxy takes all commands at `path`, however the line is written."""
    for section in sections(content):
        for line in section.lines if section.keyword == "global" else ():
            words = [word.strip("\"'") for word in line.words]
            if words[:2] == ["stats", "socket"] and words[2:3] and words[2].removeprefix("unix@") == path:
                return ("level", "admin") in pairwise(words)
    return False
