"""Real HAProxy accepts the files that the renderers produce."""

from pathlib import Path

import pytest

from gossip.serf.members import MemberStatus
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.policy.plan import MemberFact, PlanConfig, Registration, make_plan, plan_members
from tests.support import haproxy_program
from tests.unit.lb.render.hostile_text import NAMES
from tests.unit.lb.render.sample_configs import DEFAULTS, ORDINARY, rendered

pytestmark = pytest.mark.haproxy

REGISTRATIONS = [
    Registration("web", "web-1", "10.0.0.1", 80, 100),
    Registration("web", "wéb;2", "fd00::1", 8080, 0),
    Registration("api", "api-1", "10.0.0.1", 81, 256),
]
PLAN = make_plan(REGISTRATIONS, PlanConfig(backends=("web", "api"))).plan
HEAD = f"global\n    zero-warning\n{DEFAULTS}"
FRONTEND = "frontend www\n    bind 127.0.0.1:8080\n    default_backend nodes\n"


def assert_generated_file_is_accepted(tmp_path, plan, **settings):
    state, path = tmp_path / "server-state", tmp_path / "haproxy.cfg"
    state.write_text("1\n")
    config = RenderConfig(
        frontends=(Frontend("http", ("127.0.0.1:8080", "[::1]:8080"), "web"),),
        admin_socket="/tmp/only-checked.sock",
        state_file=str(state),
        **settings,
    )
    path.write_bytes(Renderer(config).render(plan))
    done = haproxy_program.check(path)
    assert done.returncode == 0, done.stderr
    assert "WARNING" not in done.stderr


@pytest.mark.parametrize("plan", [PLAN, PLAN.emptied()], ids=["with servers", "starter file"])
@pytest.mark.parametrize(
    "settings", [{}, {"stats_bind": None, "retry_non_idempotent": True, "balance": "random"}], ids=str
)
def test_haproxy_accepts_the_file(tmp_path, plan, settings):
    assert_generated_file_is_accepted(tmp_path, plan, **settings)


def test_haproxy_accepts_the_file_with_all_hostile_names(tmp_path):
    facts = [
        MemberFact(name, MemberStatus.ALIVE, f"10.0.0.{number}", {"role": "backend", "port": "80"})
        for number, name in enumerate(NAMES, 1)
    ]
    assert_generated_file_is_accepted(tmp_path, plan_members(facts, PlanConfig()).plan)


def verdict(text: str, folder: Path) -> str:
    """Return HAProxy's output for a file, which is "" if the file is valid and causes no warning."""
    path = folder / "haproxy.cfg"
    path.write_text(
        text.replace("/run/haproxy", str(folder)).replace("/var/lib/gossip-lb/server-state", "/dev/null")
    )
    return haproxy_program.check(path, options=["-q"]).stderr


@pytest.mark.parametrize(
    "text",
    [
        ORDINARY,
        ORDINARY.replace("global\n\tmaxconn 2000\n", ""),
        f"{HEAD}listen nodes\n    bind 127.0.0.1:8080\n",
        f"{HEAD}{FRONTEND}backend nodes\n    mode tcp\n".replace(
            "default_backend", "mode tcp\n    default_backend"
        ),
        f"{HEAD}{FRONTEND}backend nodes\n    tcp-request content accept\n    http-request deny if FALSE\n"
        "    redirect location / if FALSE\n    use-server own if FALSE\n    server own 10.9.9.9:80\n",
        f"{HEAD}{FRONTEND}backend nodes\n.if defined(X)\n    http-request deny\n    balance first\n.endif\n",
        f"{HEAD}{FRONTEND}backend nodes\n    acl idempotent method GET\n    cookie S insert\n",
        f"{HEAD}{FRONTEND}backend nodes\n    server-template t 2 10.0.0.77:80 check\n",
        f"{HEAD}{FRONTEND}backend nodes\n    retry-on none\n    default-server inter 3s fall 5 no-check\n",
        f"{HEAD}{FRONTEND}backend nodes\n    option httpchk\n".replace("\n", "\r\n"),
    ],
)
def test_haproxy_accepts_ordinary_files_without_a_warning(text: str, tmp_path: Path) -> None:
    assert verdict(text, tmp_path) == ""
    assert verdict(rendered(text, "web-1", "web-2"), tmp_path) == ""
