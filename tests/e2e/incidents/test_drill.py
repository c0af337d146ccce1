"""In each ordinary incident, ``gossip-lb status`` or the command that it suggests names the cause.

If the variable TRANSCRIPTS names a directory, the commands' output is saved in that directory.
"""

import os
import re
import shutil
import signal
import sys
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.e2e.incidents.drill import HOST, PORT, ROUTES, SETTINGS, Drill
from tests.support import forked
from tests.support.certificates import issue
from tests.support.netns import run
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.needs("netns"), pytest.mark.system, pytest.mark.timeout(300)]

STATUS, DOCTOR, LOG = "gossip-lb status", "gossip doctor", "request failed"
PING = "ping -s 2000 HOST"
PASSWORD = "a long random password"


class Step(NamedTuple):
    """A command or `LOG`, the host that runs it, and a pattern for the output without its line breaks."""

    host: str
    command: str
    pattern: str


INCIDENTS = []
PINGS = [Step("lb-1", PING, " 0% packet loss.* 100% packet loss")] if shutil.which("ping") else []


def incident(status: str, *then: Step, is_quick: bool = False):
    """Add a row: the decorated function causes the incident, and the status must then match `status`."""

    def add(cause: Callable[[Drill], None]) -> None:
        steps, marks = (Step("lb-1", STATUS, status), *then), () if is_quick else pytest.mark.soak
        INCIDENTS.append(pytest.param(cause, steps, id=cause.__name__, marks=marks))

    return add


def second_host(drill: Drill, **options: str):
    """Start a site with one working host and visitors. Return a second host, which has no agent yet."""
    drill.start(hosts=1)
    drill.visit()
    return drill["web-2"].start_application(**options)


def drop_packets_above(drill: Drill, mtu: int, *hosts: str) -> None:
    for host in hosts:
        drill[host].system("ip link set eth0 gso_max_segs 1")
        drill[host].system(f"iptables -A INPUT -i eth0 -m length --length {mtu + 1}:65535 -j DROP")


@incident("drops UDP", Step("lb-1", DOCTOR, "open UDP port 7946"))
def udp_blocked(drill):
    drill.start(hosts=1)
    drill.visit()
    drill["web-1"].system("iptables -A INPUT -p udp --dport 7946 -j DROP")


@incident("key or the label differs", Step("lb-1", DOCTOR, "the same key"))
def wrong_key(drill):
    host = second_host(drill)
    host.env["GOSSIP_ENCRYPT_KEY"] = b64encode(b"x" * 32).decode()
    host.start_agent()


@incident("10.99.0.2 cannot join until its --label")
def wrong_label(drill):
    drill.lb.start_balancer(f'label = "shop"\n{SETTINGS}')
    drill["web-1"].start_application().start_agent(f'label = "blog"\nservices = {{ shop = {PORT} }}\n')
    drill.visit()


@incident("two agents use the name web-1", Step("lb-1", DOCTOR, "a different name"))
def cloned_name(drill):
    second_host(drill).start_agent(name="web-1")


@incident("by gossip drain.* run on web-2: gossip undrain")
def forgotten_drain(drill):
    drill.start()
    drill.visit()
    drill["web-2"].command("gossip drain").check_returncode()


@incident("gossip-lb unfreeze.*web-2")
def forgotten_freeze(drill):
    host = second_host(drill)
    drill.lb.command("gossip-lb freeze").check_returncode()
    host.start_agent()


@incident("correct the MTU", *PINGS)
def mtu_1400(drill):
    drill.start(MISTAKE="large page")
    drop_packets_above(drill, 1400, "lb-1", "web-1", "web-2")
    drill.visit()


@incident("correct the MTU", *PINGS)
def mtu_1450(drill):
    drill.start(MISTAKE="large page")
    drop_packets_above(drill, 1450, "lb-1", "web-1", "web-2")
    drill.visit()


@incident("CRITICAL.*expired")
def expired_certificate(drill):
    (folder := drill.folder / "certificates").mkdir()
    (folder / "shop.pem").write_bytes(issue(HOST, days=(-90, -2)).combined)
    drill.start(f'{SETTINGS}[lb.https]\ncertificates = "{folder}"\n', hosts=1)


@incident("overloaded.*add servers or workers")
def queueing(drill):
    drill.start(f"[lb]\n{ROUTES}")
    drill.visit().wait_for(50)
    drill.visit(path="/0.5", rate=20, timeout=20)


@incident("(?i)no space left")
def full_disk(drill):
    (folder := drill.lb.folder / "haproxy").mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=1m", "disk", str(folder))
    drill.stack.callback(run, "umount", "--lazy", str(folder))
    host = second_host(drill)
    with suppress(OSError):
        (folder / "other").write_bytes(bytes(2**20))
    host.start_agent()


@incident("not added from web-2.*shpo")
def misspelt_service(drill):
    second_host(drill).start_agent(f"services = {{ shpo = {PORT} }}\n")


@incident("shpo: no servers.*not added from web-1.*shop")
def misspelt_backend(drill):
    drill.lb.start_balancer(SETTINGS.replace('"shop"', '"shpo"'))
    drill["web-1"].start_application().start_agent()
    drill.visit()


@incident("responses were invalid", Step("lb-1", LOG, "response is invalid, too large"))
def invalid_headers(drill):
    drill.start(MISTAKE="large header")
    drill.visit()


@incident("Is it running")
def dead_balancer(drill):
    drill.start(hosts=1)
    drill.lb.process.kill()


@incident(
    "nothing accepts connections", Step("web-2", DOCTOR, "listens only on 127.0.0.1:8001"), is_quick=True
)
def loopback_listener(drill):
    second_host(drill, bind=f"127.0.0.1:{PORT}").start_agent()


@incident("nothing accepts connections", Step("web-2", DOCTOR, "nothing listens .* ports: 8000"))
def wrong_port(drill):
    second_host(drill, bind="0.0.0.0:8000").start_agent()


@incident("cannot connect.*firewall", Step("web-2", DOCTOR, "listens on 0.0.0.0:8001.*firewall"))
def firewalled_application(drill):
    host = second_host(drill)
    host.system(f"iptables -A INPUT -p tcp --dport {PORT} -j DROP")
    host.start_agent()


@incident("web-1 and web-2: the health check GET /healthz gets status 400 .*Host")
def rejected_health_check(drill):
    drill.start(ALLOWED_HOST="www.example.com", state="DOWN")
    drill.visit()


@incident("% of the recent responses were 3xx|gets only redirects.*100% 3xx")
def redirect_loop(drill):
    drill.start(HTTPS_HOST=HOST)
    drill.visit()


@incident(
    r"^OK.*but 100% of the recent responses were 4xx.*exmaple.*last (\d\d+), \1 got 404, because no route",
    is_quick=True,
)
def misspelt_host(drill):
    drill.start(SETTINGS.replace("example", "exmaple"), hosts=1)
    drill.visit()


@incident("^OK.*but 100% of the recent responses were 4xx.*responses/s: 100% 4xx")
def rejected_visitors(drill):
    drill.start(f"[lb]\n{ROUTES}", ALLOWED_HOST="localhost")
    drill.visit()


@incident("^OK.*lb-2 has different password-protected paths: it has 0", is_quick=True)
def password_on_one_balancer(drill):
    drill.start(f'{SETTINGS}[lb.backend.shop]\nbasic_auth = "ann:{PASSWORD}"\n', hosts=1)
    drill["lb-2"].start_balancer(flags=f"--retry-join {drill.lb.address}")


@incident("^OK.*second HAProxy, also listens on port 80", is_quick=True)
def second_haproxy(drill):
    (drill.lb.folder / "old.cfg").write_text("frontend old\n mode http\n timeout client 5s\n bind :80\n")
    drill.lb.system("haproxy -D -f " + str(drill.lb.folder / "old.cfg"))
    drill.start(hosts=1)
    drill.visit()
    eventually(lambda: "another process shares haproxy's port" in drill.lb.log.read_text())
    assert "WARN  another process" in drill.lb.output("gossip-lb check")


@incident("^OK.*lb.toml have changes .*routes.*gossip-lb reload.*an earlier configuration.*got 404")
def forgotten_reload(drill):
    drill.start(hosts=1)
    drill.lb.settings.write_text(f'{SETTINGS}"www.example.com" = "shop"\n')
    drill.visit("www.example.com")


@incident("requests failed .all servers fail alike.*expects TLS")
def application_expects_tls(drill):
    (path := drill.folder / "shop.pem").write_bytes(issue(HOST).combined)
    drill.start(f"[lb]\n{ROUTES}", f"--certfile={path}")
    drill.visit(rate=2)


@incident("hosts respond, but nothing listens")
def all_processes_crashed(drill):
    drill.start()
    drill.visit()
    drill["web-1"].kill_all()
    drill["web-2"].kill_all()


def plain_server(host):
    """Start a web server that is one process with a short accept queue."""
    (host.folder / "healthz").touch()
    return host.spawn(sys.executable, "-m", "http.server", str(PORT))


def wait_for_server(drill: Drill, state: str) -> None:
    eventually(lambda: [each["haproxy"] for each in drill.lb.status()["servers"]][1:] == [state])


@incident("cannot connect.*application hangs", Step("web-2", DOCTOR, "does not accept its connections"))
def suspended_application(drill):
    drill.start(hosts=1)
    process = plain_server(drill["web-2"].start_agent())
    wait_for_server(drill, "UP")
    process.send_signal(signal.SIGSTOP)
    drill.visit()


@incident(r"^OK: [^;]*, but shop had no server in rotation \d+ s ago")
def health_checks_have_just_timed_out(drill):
    drill.start(hosts=0)
    process = plain_server(drill["web-1"].start_agent())
    eventually(lambda: drill.lb.status()["backends"][0]["serving"])
    drill.visit(timeout=60).wait_for(20)
    process.send_signal(signal.SIGSTOP)
    eventually(lambda: "backend has no server in rotation" in drill.lb.log.read_text())
    process.send_signal(signal.SIGCONT)


@incident("web-2 went down . times")
def crash_loop(drill):
    drill.start(hosts=1)
    host, load = drill["web-2"].start_agent(), drill.visit()
    for _ in range(4):
        process = plain_server(host)
        wait_for_server(drill, "UP")
        load.wait_for(10)
        process.kill()
        wait_for_server(drill, "DOWN")
        load.wait_for(10)


@incident("too late", Step("lb-1", LOG, "within timeout_server"))
def one_page_times_out(drill):
    drill.start(f'{SETTINGS}[lb.haproxy]\ntimeout_server = "2s"\n')
    drill.visit(rate=20)
    drill.visit(path="/3", rate=0.5)


def wait_for_output(drill: Drill, step: Step) -> str:
    host, outputs = drill[step.host], []

    def matches() -> bool:
        if step.command == LOG:
            outputs.append("".join(re.findall(f".*{LOG}.*\n", host.log.read_text())[:3]))
        elif step.command == PING:
            pings = (["ping", "-qc1", "-W2", f"-s{size}", drill["web-1"].address] for size in (56, 2000))
            outputs.append("".join(forked.run(each, 60, host.namespace).stdout for each in pings))
        else:
            outputs.append(host.output(step.command))
        return bool(re.search(step.pattern, " ".join(outputs[-1].split())))

    eventually(matches, 90, lambda: outputs[-1], interval=1)
    return outputs[-1]


@pytest.mark.parametrize(("cause", "steps"), INCIDENTS)
def test_the_first_commands_name_the_cause(drill, cause, steps):
    cause(drill)
    transcript = ""
    for step in steps:
        assert step.command == STATUS or f"'{step.command}'" in " ".join(transcript.split())
        shown = f"grep '{LOG}' LOG" if step.command == LOG else step.command
        transcript += f"{step.host}$ {shown}\n{wait_for_output(drill, step)}\n"
    assert PASSWORD not in transcript
    if folder := os.environ.get("TRANSCRIPTS"):
        Path(folder, f"{cause.__name__}.txt").write_text(transcript)
