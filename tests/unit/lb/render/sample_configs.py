"""Typical hand-written haproxy.cfg files, and plans with servers to add to them."""

from gossip.serf.members import MemberStatus
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.policy.plan import MemberFact, Plan, PlanConfig, plan_members

DEFAULTS = """defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
"""
ORDINARY = f"""# ours since 2019
global
\tmaxconn 2000

{DEFAULTS}
frontend www
    bind 127.0.0.1:8080
    default_backend nodes

backend nodes
    balance roundrobin
    option httpchk GET /
    http-request set-header X-Site ours

# the end
"""


def plan(*members: str, backend: str = "nodes", **more: object) -> Plan:
    """Return the plan for members at ascending addresses."""
    facts = [
        MemberFact(name, MemberStatus.ALIVE, f"10.0.0.{number}", {"role": "backend", "port": "3000"})
        for number, name in enumerate(members, 1)
    ]
    return plan_members(facts, PlanConfig(backends=(backend,), **more)).plan


def rendered(base: str, *members: str, backend: str = "nodes") -> str:
    """Return the file for these members."""
    renderer = ManagedBlockRenderer(base.encode(), (backend,), RenderConfig())
    wanted = plan(*members, backend=backend)
    content = renderer.render(wanted)
    assert renderer.inspect(content, wanted) == ()
    return content.decode()
