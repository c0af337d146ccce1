"""Test-renders a template with sample servers, because errors in server lines only show with servers."""

from itertools import pairwise

from gossip.errors import ConfigError
from gossip.serf.members import MemberStatus
from lb.haproxy.config.parser import global_lines, sections
from lb.haproxy.render.renderer import ConfigRenderer
from lb.policy.plan import MemberFact, Plan, PlanConfig, plan_members

HOSTS = ("10.0.0.1", "10.0.0.2", "fd00::3")


def sample(config: PlanConfig) -> Plan:
    """Return a plan with sample servers in each backend."""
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


def check_template(renderer: ConfigRenderer, config: PlanConfig, admin_socket: str = "") -> bytes:
    """Render the file with sample servers, verify it and return it.

    Raises:
        ConfigError: the file cannot be rendered, depends on members outside its ``server`` lines, or has no
            Runtime API socket at `admin_socket`, if that is given.
    """
    plan = sample(config)
    content = renderer.render(plan)
    findings = list(renderer.inspect(content, plan))
    if admin_socket and not _has_admin_socket(content, admin_socket):
        findings.append(
            f"it has no admin socket: add 'stats socket {admin_socket} mode 660 level admin' to global"
        )
    if findings:
        raise ConfigError(f"cannot use the template: {'; '.join(findings)}")
    return content


def _has_admin_socket(content: bytes, path: str) -> bool:
    """Return whether `content` defines an admin-level socket at `path`, in any spelling."""
    for line in global_lines(sections(content)):
        words = [word.strip("\"'") for word in line.words]
        if words[:2] == ["stats", "socket"] and words[2:3] and words[2].removeprefix("unix@") == path:
            return ("level", "admin") in pairwise(words)
    return False
