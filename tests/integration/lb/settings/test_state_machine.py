"""An operator edits the settings, and then checks, reloads, restarts and reboots. Four properties hold:

1. For these edits, `check` passes exactly if a start would succeed, and says whether a reload is enough.
2. After a reload, clients get what they get after a start with the same settings.
3. A rejected reload changes nothing, and its sender finds out. After a reboot, the last good file is served.
4. No edit loses the operator's own lines.

The site has two backends, HTTPS, a drained host and a host that is being deployed. `SETTINGS_EDITS` sets
the number of edits of the soak variant.
"""

import os
import signal
import socket
import ssl
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, Phase, assume, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    precondition,
    rule,
    run_state_machine_as_test,
)

from tests.support.agents import OURS
from tests.support.certificates import issue
from tests.support.http_client import request
from tests.support.load import HTTP_PORT
from tests.support.site import STATIC, Site
from tests.support.waiting import Retry, accepts_connections, eventually

pytestmark = pytest.mark.haproxy

GENERATED, PLAIN_TEMPLATE, IN_PLACE = MODES = ("generated", "plain template", "in place")
HTTPS_PORT, BUSY_PORT = 8443, 8444
ROUTES = (
    {},
    {"*": "web", "api.test": "api"},
    {"*": "api", "www.test": "web"},
    {"www.test": "web", "api.test": "api"},
    {"www.test": "web"},
)
UNREADABLE = ("typo", "invalid TOML", "missing key file", "deleted")
REJECTED_BY_HAPROXY = ("busy port", "invalid line")  # gossip-lb starts, and HAProxy keeps its file
FOREIGN_ADDRESS = "foreign address"  # only a start notices it
OWN_FILE = """global
    stats socket {folder}/a level admin
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend mine
    bind {address}:PORT
    http-request deny if { path_beg /admin }
    http-response set-header X-Mark MARK
    use_backend api if { hdr(host) api.test }
    default_backend web
backend web
backend api
""".replace("PORT", str(HTTP_PORT))


@dataclass(frozen=True)
class Settings:
    """The content of lb.toml. `routes` and `https` apply to a generated file, and `has_api` to the others."""

    mode: str
    routes: int = 1
    https: bool = True
    has_api: bool = True
    role: str = "backend"  # needs a restart
    fault: str = ""

    @property
    def routing(self) -> object:
        if self.mode == GENERATED and self.routes:
            return self.routes
        return "web and api" if self.mode != GENERATED and self.has_api else "web"

    @property
    def effective_fault(self) -> str:
        return "" if self.fault in REJECTED_BY_HAPROXY and self.mode != GENERATED else self.fault

    def text(self) -> str:
        fault = self.effective_fault
        lines = [f'http = "{"198.51.100.5" if fault == FOREIGN_ADDRESS else "{address}"}:7374"']
        lines += ['encrypt_file = "{folder}/missing"'] if fault == "missing key file" else []
        lines += ["[lb]", "start_haproxy = true", 'min_reload_interval = "100ms"', f'role = "{self.role}"']
        lines += ['master_socket = "{folder}/m"', 'admin_socket = "{folder}/a"']
        lines += {"typo": ["helth_check = '/'"], "invalid TOML": ["mode = "]}.get(fault, [])
        if self.mode != GENERATED:
            lines.append(f"backends = {['web', 'api'] if self.has_api else ['web']}")
            lines += ['template = "{folder}/own.cfg"'] if self.mode == PLAIN_TEMPLATE else []
            return "\n".join(lines)
        lines += [
            f'listen = "{{address}}:{BUSY_PORT if fault == "busy port" else HTTP_PORT}"',
            'stats_bind = ""',
        ]
        lines += ['backend.web.lines = "balnce first"'] if fault == "invalid line" else []
        if self.https:
            lines += ['https.certificates = "{folder}/certificates"']
            lines += [f'https.listen = "{{address}}:{HTTPS_PORT}"']
        lines += [f'routes."{route}" = "{backend}"' for route, backend in ROUTES[self.routes].items()]
        return "\n".join(lines)

    def responses(self) -> dict[str, object]:
        """Return the host that serves each name, or the status of the error."""
        if self.mode != GENERATED:
            return {"www.test": "web-1", "api.test": "api-1" if self.has_api else 503}
        routes = ROUTES[self.routes] or {"*": "web"}
        backends = {name: routes.get(name, routes.get("*")) for name in ("www.test", "api.test")}
        return {name: f"{backend}-1" if backend else 404 for name, backend in backends.items()}


EDITS = st.fixed_dictionaries(
    {"fault": st.sampled_from(("",) * 10 + (*UNREADABLE, *REJECTED_BY_HAPROXY, FOREIGN_ADDRESS))},
    optional={
        "mode": st.sampled_from((None,) * 6 + MODES),
        "routes": st.integers(0, len(ROUTES) - 1),
        "https": st.booleans(),
        "has_api": st.booleans(),
        "role": st.sampled_from(("backend", "backend", "other")),
    },
)


class Operator(RuleBasedStateMachine):
    edits = 0

    def __init__(self, mode: str) -> None:
        super().__init__()
        self.written = self.served = Settings(mode)  # in lb.toml, and by HAProxy
        self.running: Settings | None = self.written  # by gossip-lb
        self.has_drains = True  # haproxy.cfg has none, so after a reboot they need gossip-lb
        self.mark = 0
        self._cleanup = ExitStack()

    @initialize(is_random=st.booleans())
    def start(self, is_random: bool) -> None:
        assume(is_random)  # Hypothesis begins with an example that repeats one empty edit
        stack = self._cleanup
        site = stack.enter_context(Site(Path(stack.enter_context(TemporaryDirectory()))))
        self.balancer = balancer = site.new_balancer(
            dict.fromkeys(("listen", "stats-bind", "health-check", "http"))
        )
        balancer.env["GOSSIP_LB_CONFIG"] = str(balancer.settings)
        stack.enter_context(socket.create_server((balancer.address, BUSY_PORT)))
        (balancer.folder / "certificates").mkdir()
        (balancer.folder / "certificates/a.pem").write_bytes(issue("secure.test").combined)
        self._write_own_file()
        balancer.start(self.written.text(), None)
        for name in ("web-1", "web-2", "api-1", "api-2"):
            host = site.add_host(name, {"service": f"{name[:3]}=8000"}, application=STATIC)
        site.wait_until_idle()
        assert balancer.command("drain", "web-2").returncode == 0
        host.spawn([*OURS, "deploy", "--", "sh", "-c", "touch deploying; exec sleep 3600"], "deploy.log")
        eventually((host.folder / "deploying").exists)

    def teardown(self) -> None:
        self._cleanup.close()

    def _write_own_file(self) -> None:
        path = self.balancer.config if self.served.mode == IN_PLACE else self.balancer.folder / "own.cfg"
        path.write_text(self.balancer.fill(OWN_FILE.replace("MARK", str(self.mark))))

    def _edit(self, edit: dict[str, object]) -> None:
        """Write the edited settings, and assert what `check` says about them."""
        Operator.edits += 1
        mode = edit.get("mode") or self.served.mode
        if (self.served.mode, mode) == (GENERATED, IN_PLACE):
            mode = PLAIN_TEMPLATE  # there is no file of the operator to manage in place yet
        self.written = replace(self.written, **{**edit, "mode": mode})
        self.balancer.settings.write_text(self.balancer.fill(self.written.text()))
        if self.written.fault == "deleted":
            self.balancer.settings.unlink()
        done = self.balancer.command("check")
        assert (done.returncode == 0) == self._can_start, done.stdout + done.stderr
        if self._can_start and self.running is not None:
            assert ("a reload is enough" in done.stdout) == (self.written.role == self.running.role), (
                done.stdout
            )

    @property
    def _would_lose_own_lines(self) -> bool:
        return MODES.index(self.written.mode) < MODES.index(self.served.mode)

    @property
    def _can_start(self) -> bool:
        return not self.written.effective_fault and not self._would_lose_own_lines

    @precondition(lambda self: self.running is not None)
    @rule(edit=EDITS)
    def reload(self, edit: dict[str, object]) -> None:
        self._edit(edit)
        written, running = self.written, self.running
        is_mixed = written.role != running.role and written.routing != running.routing
        is_invalid = written.effective_fault not in ("", FOREIGN_ADDRESS)
        is_rejected = is_invalid or is_mixed or self._would_lose_own_lines
        done = self.balancer.command("reload")
        assert done.returncode == (2 if is_rejected else 0), done.stdout + done.stderr
        if not is_rejected:
            self.served = self.running = replace(written, role=running.role, fault="")
            needs_restart = written.role != running.role or written.fault == FOREIGN_ADDRESS
            assert ("restart to apply" in done.stdout) == needs_restart, done.stdout
        if written.fault != "deleted":  # the commands report that themselves
            assert ("reload rejected" in self.balancer.status()) == is_rejected
        self._assert_served()

    @rule(edit=EDITS, is_reboot=st.booleans())
    def restart(self, edit: dict[str, object], is_reboot: bool) -> None:
        self._edit(edit)
        balancer = self.balancer
        balancer.stop_daemon(signal.SIGKILL if is_reboot else signal.SIGTERM)
        if is_reboot:
            balancer.kill_haproxy()
            eventually(lambda: not accepts_connections(balancer.address, HTTP_PORT))
        has_started = balancer.try_start_daemon()
        fault = self.written.effective_fault
        should_start = fault in ("", *REJECTED_BY_HAPROXY) and not self._would_lose_own_lines
        assert has_started == should_start, balancer.log()[-3000:]
        self.running = self.written if has_started else None
        self.has_drains = has_started or (self.has_drains and not is_reboot)
        if self._can_start:
            self.served = self.written
        if has_started:
            eventually(lambda: len(balancer.members()) == 5 and "state:" in balancer.status())
        self._assert_served()

    @precondition(lambda self: self.running == self.served and self.served.mode != GENERATED)
    @rule()
    def edit_own_file(self) -> None:
        Operator.edits += 1
        self.mark += 1
        self._write_own_file()
        self._assert_served()

    def _assert_served(self) -> None:
        served, config = self.served, self.balancer.config
        for attempt in Retry():
            with attempt:
                context = f"{served}: {self.balancer.log()[-3000:]}"
                for name, expected in served.responses().items():
                    # Several requests would reach the drained host and the host that is being deployed.
                    responses = {self._get(name)[0] for _ in range(4)}
                    if not self.has_drains:
                        responses -= {str(expected).replace("-1", "-2")} - {str(expected)}
                    assert responses == {expected}, context
                assert self._has_https() == (served.mode == GENERATED and served.https), context
                if served.mode != GENERATED:
                    assert self._get("www.test")[1] == str(self.mark), context
                    assert self._get("www.test", "/admin")[0] == 403, context
                assert ("frontend mine" in config.read_text()) == (served.mode != GENERATED)
                assert config.read_bytes() == config.with_name(".lb.good").read_bytes()

    def _get(self, name: str, path: str = "/") -> tuple[object, str | None]:
        try:
            response = request((self.balancer.address, HTTP_PORT), path, {"Host": name})
        except OSError as error:
            return repr(error), None
        return response.text if response.status == 200 else response.status, response.headers["X-Mark"]

    def _has_https(self) -> bool:
        try:
            return bool(ssl.get_server_certificate((self.balancer.address, HTTPS_PORT), timeout=60))
        except OSError:
            return False


def run(mode: str, examples: int, steps: int) -> None:
    options = settings(
        max_examples=examples,
        stateful_step_count=steps,
        deadline=None,
        phases=[Phase.generate],  # a step takes seconds, so shrinking would take hours
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(lambda: Operator(mode), settings=options)


@pytest.mark.system
@pytest.mark.timeout(900)
@pytest.mark.parametrize("mode", MODES)
def test_check_reload_restart_and_reboot_agree(mode: str) -> None:
    run(mode, examples=1, steps=10)


@pytest.mark.soak
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("mode", MODES)
def test_check_reload_restart_and_reboot_agree_after_many_edits(mode: str) -> None:
    Operator.edits, steps = 0, 25
    per_mode = int(os.environ.get("SETTINGS_EDITS", "500")) / len(MODES)
    while Operator.edits < per_mode:  # Hypothesis may end an example early
        run(mode, examples=2, steps=steps)
    print(f"{Operator.edits} edits")  # noqa: T201
