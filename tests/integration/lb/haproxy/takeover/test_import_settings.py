"""Which lines of a hand-written haproxy.cfg a take-over carries over, and which it loses."""

from contextlib import suppress
from hashlib import md5
from pathlib import Path

import pytest

from lb.haproxy.config.parser import sections
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.values import MAX_CARRIED_LINES
from lb.haproxy.takeover.import_settings import Carried, ImportResult, import_settings
from lb.haproxy.takeover.take_over import with_carried
from lb.policy.plan import PlanConfig, make_plan
from tests.support import haproxy_program
from tests.support.paths import ROOT

SOCKET = "/run/haproxy/admin.sock"
PEERS = ROOT / ".peers"
DPKG_STATUS = Path("/var/lib/dpkg/status")


def adopted(text: str) -> ImportResult:
    return import_settings(text.encode(), SOCKET)


def lost(text: str) -> list[str]:
    return [str(loss) for loss in adopted(text).lost]


def render(adoption: ImportResult) -> bytes:
    return Renderer(with_carried(RenderConfig(), adoption.carried)).render(make_plan([], PlanConfig()).plan)


def words_of(content: bytes, keyword: str) -> set[tuple[str, ...]]:
    return {
        line.words for section in sections(content) if section.keyword == keyword for line in section.lines
    }


def debian_file() -> Path:
    """Return the haproxy.cfg of Debian's package, whether that package is unpacked or installed."""
    unpacked, installed = PEERS / "etc/haproxy/haproxy.cfg", Path("/etc/haproxy/haproxy.cfg")
    if unpacked.exists():
        return unpacked
    with suppress(OSError):
        content = installed.read_bytes()
        is_unedited = f"{installed} {md5(content).hexdigest()}".encode() in DPKG_STATUS.read_bytes()
        if is_unedited:
            return installed
    pytest.skip(
        "NO UNEDITED haproxy.cfg OF DEBIAN: run apt-get download haproxy && dpkg-deb -x haproxy_*.deb .peers"
    )


@pytest.mark.haproxy
def test_every_line_of_debians_file_is_carried_over_or_named_as_lost(tmp_path: Path) -> None:
    original = debian_file().read_bytes()
    adoption = import_settings(original, SOCKET)
    assert [loss.what.split()[0] for loss in adoption.lost] == ["stats", "daemon"]
    content = render(adoption)
    for keyword in ("global", "defaults"):
        missing = words_of(original, keyword) - words_of(content, keyword)
        missing = {words for words in missing if words[0] not in ("daemon", "timeout")}
        assert missing <= {("stats", "socket", SOCKET, "mode", "660", "level", "admin")}
    assert {("user", "haproxy"), ("group", "haproxy"), ("chroot", "/var/lib/haproxy")} <= words_of(
        content, "global"
    )
    assert ("log", "stdout", "format", "raw", "local0", "notice") not in words_of(content, "global")
    assert ("timeout", "client", "50000ms") in words_of(content, "defaults")
    path = tmp_path / "haproxy.cfg"
    # If the package is only unpacked, its user and its error pages are not installed.
    local = {SOCKET: f"{tmp_path}/a.sock", "/etc/haproxy": str(debian_file().parent)}
    for old, new in (local | {"user haproxy": "user nobody", "group haproxy": "group nogroup"}).items():
        content = content.replace(old.encode(), new.encode())
    path.write_bytes(content)
    done = haproxy_program.check(path)
    assert done.returncode == 0, done.stderr


def test_own_socket_is_replaced_and_others_stay() -> None:
    adoption = adopted(
        f"global\n stats socket {SOCKET} level user\n stats socket /run/other.sock\n stats timeout 9s\n"
    )
    assert adoption.carried.global_lines == ("stats socket /run/other.sock", "stats timeout 9s")
    assert [str(loss) for loss in adoption.lost] == [
        f"line 2: stats socket {SOCKET} level user (gossip-lb sets it)"
    ]


@pytest.mark.parametrize("written", [f"unix@{SOCKET}", f'"{SOCKET}"'])
def test_admin_socket_is_recognised_as_in_a_user_managed_file(written: str) -> None:
    assert adopted(f"global\n stats socket {written} level admin\n").carried.global_lines == ()


def test_option_that_the_template_also_has_is_not_reported_as_lost() -> None:
    assert lost("defaults\n mode http\n retries 3\n option redispatch 1\n") == []


def test_disabled_keepalive_probes_stay_disabled() -> None:
    adoption = import_settings(b"defaults\n    mode http\n    no option srvtcpka\n", "")
    assert (adoption.carried.defaults_lines, adoption.lost) == (("no option srvtcpka",), ())


def test_http_defaults_are_chosen_as_haproxy_chooses_them() -> None:
    text = "defaults\n mode http\n mode tcp\n timeout client 1h\ndefaults\n mode http\n timeout client 2s\n"
    assert adopted(text).carried.settings == {"timeout_client": "2s"}


def test_line_with_an_equivalent_template_setting_becomes_that_setting() -> None:
    text = "global\n user www\n hard-stop-after 9s\ndefaults\n timeout connect 700\n"
    text += " timeout http-request 3s\n timeout queue 1s\n"
    carried = adopted(text).carried
    assert carried.settings == {
        "user": "www",
        "hard_stop_after": "9s",
        "timeout_connect": "700ms",
        "timeout_http_request": "3s",
    }
    assert carried.defaults_lines == ("timeout queue 1s",)
    assert lost("defaults\n timeout connect\n timeout client soon\n") == []


def test_explicit_settings_win_over_carried_settings() -> None:
    carried = adopted("global\n user www\n log /dev/log local0\ndefaults\n timeout client 9s\n").carried
    config = with_carried(RenderConfig(user="web", global_lines=("nbthread 2",)), carried)
    assert (config.user, config.timeout_client, config.log) == ("web", "9s", "")
    assert config.global_lines == ("log /dev/log local0", "nbthread 2")
    assert "timeout_client" in config.written_keys


@pytest.mark.parametrize(
    ("text", "loss"),
    [
        (
            "global\n daemon\n",
            "line 2: daemon (HAProxy stays in the foreground, or it would outlive its supervisor)",
        ),
        ("defaults\n mode tcp\n", "line 2: mode tcp (the template's proxies are HTTP)"),
        ("defaults\n mode http\n retries 9\n", "line 3: retries 9 (gossip-lb sets it)"),
        ("defaults\n no option redispatch\n", "line 2: no option redispatch (gossip-lb sets it)"),
        (
            "defaults\ndefaults\n log x\n",
            "defaults, 1 line (write it into a template of your own: --template)",
        ),
        ("defaults a\n log x\n", "defaults a, 1 line (write it into a template of your own: --template)"),
        (
            "frontend f\n bind :1\n default_backend b\n",
            "frontend f, 2 lines (write it into a template of your own: --template)",
        ),
        ("global\n .if 1\n log x\n .endif\n", "global, 3 lines (conditional blocks cannot be carried over)"),
        (
            "log-profile p\n log-tag x\n",
            "log-profile p, 1 line (write it into a template of your own: --template)",
        ),
        (
            "log x\n",
            "the lines above the first section, 1 line (write it into a template of your own: --template)",
        ),
    ],
)
def test_lost_line_is_reported_with_its_reason(text: str, loss: str) -> None:
    assert lost(text) == [loss]


def test_http_defaults_are_carried_over_from_any_position() -> None:
    text = "defaults\n mode tcp\n timeout client 1h\ndefaults\n mode http\n timeout client 20s\n"
    assert adopted(text).carried.settings == {"timeout_client": "20s"}
    assert lost(text) == ["defaults, 2 lines (write it into a template of your own: --template)"]


@pytest.mark.parametrize(
    ("line", "section"),
    [
        ("default_backend app", "backend app"),
        ("errorfiles 'app' 503", "http-errors app"),
        ("log ring@app local0", "ring app"),
        ("monitor fail if { nbsrv(app) eq 0 }", "backend app"),
        ("log-tag app", None),
        ("default_backend named", None),
    ],
)
def test_line_that_needs_a_lost_section_is_lost_with_it(line: str, section: str | None) -> None:
    adoption = adopted(f"defaults named\ndefaults\n {line}\n{section or 'backend app'}\n")
    reasons = [loss.reason for loss in adoption.lost if loss.line]
    assert reasons == ([f"it needs {section}, which is lost"] if section else [])


@pytest.mark.parametrize(
    ("line", "is_lost"),
    [
        ("server-state-file /a", True),
        ("setenv LB_DIGEST 1", True),
        ("setenv A 1", False),
        ("user ${USER}", False),
        ("user", False),
    ],
)
def test_global_line_is_kept_verbatim_unless_the_template_replaces_it(line: str, is_lost: bool) -> None:
    assert adopted(f"global\n {line}\n").carried == Carried(global_lines=() if is_lost else (line,))


def test_text_of_both_sections_is_bounded_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lb.haproxy.takeover.import_settings.MAX_CARRIED_TEXT", 2 * len("maxconn 1"))
    text = "global\n maxconn 1\ndefaults\n maxconn 2\n maxconn 3\n"
    assert lost(text) == ["line 5: maxconn 3 (more than 18 characters in all)"]


def test_explicit_log_replaces_the_global_log_and_keeps_the_proxies_logging() -> None:
    carried = adopted("global\n log /dev/log local0\ndefaults\n log global\n").carried
    config = with_carried(RenderConfig(log="stderr local1", defaults_lines=("maxconn 1",)), carried)
    assert (config.log, config.global_lines) == ("stderr local1", ())
    assert config.defaults_lines == ("log global", "maxconn 1")


def test_notice_directive_is_not_a_conditional_block() -> None:
    assert adopted('global\n maxconn 9\n .notice "x"\n').carried.global_lines == ("maxconn 9", '.notice "x"')


def test_non_utf8_line_is_reported_and_not_altered() -> None:
    adoption = import_settings("global\n maxconn 9\n description équipe\n".encode("latin-1"), SOCKET)
    assert adoption.carried.global_lines == ("maxconn 9",)
    (loss,) = adoption.lost
    assert (loss.line, loss.reason) == (3, "it is not UTF-8: save the file as UTF-8")


@pytest.mark.parametrize("excess", [0, 1])
def test_carried_lines_are_bounded(excess: int) -> None:
    text = "global\n" + "".join(f" setenv A{number} x\n" for number in range(MAX_CARRIED_LINES + excess))
    adoption = adopted(text)
    assert len(adoption.carried.global_lines) == MAX_CARRIED_LINES
    assert len(adoption.lost) == excess
    with_carried(RenderConfig(), adoption.carried)


@pytest.mark.parametrize("value", ["0", "15min", '"${TIMEOUT}"', "7s"])
def test_each_carried_limit_takes_effect(value: str) -> None:
    text = f"global\n hard-stop-after {value}\ndefaults\n timeout client {value}\n timeout server {value}\n"
    found = {line[:-1]: line[-1] for key in ("global", "defaults") for line in lines_of(adopted(text), key)}
    assert found["hard-stop-after",] == found["timeout", "client"] == found["timeout", "server"] == value


def lines_of(adoption: ImportResult, keyword: str) -> list[tuple[str, ...]]:
    return [line.words for s in sections(render(adoption)) if s.keyword == keyword for line in s.lines]


def test_explicit_limit_wins_over_a_carried_line() -> None:
    carried = adopted("global\n hard-stop-after 0\ndefaults\n timeout client 0\n timeout queue 0\n").carried
    config = with_carried(RenderConfig(timeout_client="9s", hard_stop_after="9s"), carried)
    assert (config.global_lines, config.defaults_lines) == ((), ("timeout queue 0",))
