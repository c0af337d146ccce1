"""gossip-lb orders and renews certificates by itself, from a Pebble of the test's own.

The hosts have no route to the outside, and every load balancer names that Pebble.
"""

import json
import re
import signal
import stat
import subprocess
import time

import pytest

from tests.e2e.https.authority import Authority, Caddy
from tests.e2e.https.manual import API, HTTPS, SHOP, blocks
from tests.e2e.https.ordering_balancer import CHALLENGES, Balancer, new_balancer, start_application
from tests.support.certificates import issue
from tests.support.waiting import NotReadyError, Retry, eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("netns", "haproxy", "curl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(300),
]

EAB_KEY = "secret-of_the-binding" * 2 + "A"
FIVE_NAMES = [f"site-{number}.example.com" for number in range(5)]


def test_manuals_settings_serve_trusted_https_and_a_restart_orders_nothing(new_host) -> None:
    balancer = new_balancer(new_host, bad_nonces=30)
    authority, directory = balancer.authority, balancer.host.directory
    (directory / "lb.toml").write_text(
        blocks(HTTPS, "Get certificates automatically")[0] + 'localhost = "shop"\n'
    )
    balancer.start()
    start_application(new_host, balancer, "shop")
    balancer.wait_until_served(SHOP, API)
    eventually(lambda: balancer.get(SHOP) == "200")
    assert balancer.get_plain(SHOP).endswith("308")
    assert balancer.get_plain("localhost", f"{CHALLENGES}/forged") == "forged 200"
    assert balancer.get_plain(SHOP, f"{CHALLENGES}/forged") == "404"
    assert balancer.problems() == ""
    stored = [path for path in (directory / ".lb.acme").rglob("*") if path.is_file()]
    assert [stat.S_IMODE(path.stat().st_mode) for path in stored] == [0o600] * 3

    balancer.kill()
    balancer.configure([SHOP, API, "new.example.com"])
    balancer.start().wait_until_served("new.example.com")
    assert authority.issued == 3
    assert balancer.host.log("gossip-lb").count("ordering a certificate") == 3


@pytest.mark.needs("caddy")
def test_caddy_issues_a_certificate(new_host) -> None:
    host = new_host("lb-1")
    balancer = Balancer(host, Caddy(new_host("caddy"), SHOP, host.address))
    balancer.start().wait_until_served(SHOP)
    assert "cannot order" not in host.log("gossip-lb")


@pytest.mark.needs("caddy")
def test_caddy_names_a_wrong_server_and_issues_a_local_name_after_the_repair(new_host) -> None:
    name, host, other = "shop.internal", new_host("lb-1"), new_host("other")
    other.env |= dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(other.directory))
    # The authority would reuse an open connection after the repair.
    other.start("web", "caddy respond --listen :80 --header 'Connection: close' another-site")
    eventually(lambda: host.sh(f"curl -sSf http://{other.address}/"))
    caddy = new_host("caddy")
    balancer = Balancer(host, Caddy(caddy, name, other.address), [name])
    balancer.start().wait_for_problem("check the DNS record")
    assert "did not finish" not in balancer.problems()
    (caddy.directory / "hosts").write_text(f"{host.address} {name}\n")
    time.sleep(5)  # Go caches /etc/hosts for this long
    balancer.command("reload")
    balancer.wait_until_served(name)


def test_reload_sends_a_new_address_without_an_order(new_host) -> None:
    balancer = new_balancer(new_host)
    balancer.start().wait_until_served(SHOP)
    assert not balancer.authority.requests("/my-account")
    balancer.configure([SHOP], email=f"new@{SHOP}")
    balancer.command("reload")
    eventually(lambda: balancer.authority.requests("/my-account") and not balancer.clients())
    assert "cannot update" not in balancer.host.log("gossip-lb")
    assert balancer.authority.issued == 1


def test_required_binding_is_named_and_then_used_and_its_key_stays_secret(new_host) -> None:
    balancer = new_balancer(new_host, bindings={"kid-1": EAB_KEY})
    host, settings = balancer.host, balancer.host.directory / "lb.toml"
    balancer.start().wait_for_problem("set acme_eab_kid, and acme_eab_key_file or GOSSIP_LB_ACME_EAB_KEY")
    balancer.kill()
    host.kill("haproxy")

    host.env["GOSSIP_LB_ACME_EAB_KEY"] = EAB_KEY
    settings.write_text(settings.read_text().replace("[lb]\n", '[lb]\nacme_eab_kid = "mistyped"\n'))
    balancer.start("--log-level debug --event-handler 'env >handler.env'")
    balancer.wait_for_problem("check acme_eab_kid")
    shown = [balancer.problems()]
    settings.write_text(settings.read_text().replace("mistyped", "kid-1"))
    balancer.authority.behave(hang_after="/order-plz")
    shown.append(balancer.command("reload"))
    eventually(lambda: "hanging" in balancer.authority.host.log("gateway"))
    assert balancer.clients()
    assert balancer.processes_with(EAB_KEY, "cmdline", "environ") == [f"/proc/{balancer.process.pid}/environ"]

    balancer.authority.stop()
    balancer.authority.behave()
    balancer.authority.start()
    balancer.command("reload")
    balancer.wait_until_served(SHOP)
    shown.append(balancer.command("run --print-config --lb-config lb.toml"))
    shown.append(host.sh(f"gossip-lb check --lb-config lb.toml --config-path {balancer.config} 2>&1 || true"))
    assert "# acme_eab_key is set" in shown[-2]
    assert "GOSSIP_LB_ACME_DIRECTORY" in (host.directory / "handler.env").read_text()
    assert [text for text in shown if EAB_KEY in text] == []
    assert host.sh(f"grep -rlD skip -e {EAB_KEY} . || true") == ""


def start_cluster(new_host, names, count: int) -> list[Balancer]:
    """Start load balancers without names, kill the last, and then give `names` to the others at once."""
    hosts = [new_host(f"lb-{number}") for number in range(count + 1)]
    authority = Authority(new_host("pebble"), hosts[0].address)
    *balancers, dead = (Balancer(host, authority, ["localhost"]) for host in hosts)
    for balancer in (*balancers, dead):
        balancer.start(f"--retry-join {hosts[0].address} --retry-interval 1s")
    for host in hosts:
        eventually(lambda host=host: host.sh("gossip members").count("alive") == len(hosts), interval=0.5)
    dead.host.close()
    for balancer in balancers:
        balancer.configure(names)
        balancer.process.send_signal(signal.SIGHUP)
    return balancers


@pytest.mark.parametrize(
    ("names", "count", "is_spread"),
    [
        pytest.param([SHOP], 2, False, id="two"),
        pytest.param(FIVE_NAMES, 3, False, marks=pytest.mark.soak, id="three-validated-at-one"),
        pytest.param(FIVE_NAMES, 3, True, marks=pytest.mark.soak, id="three-validated-at-any"),
        pytest.param([SHOP], 6, False, marks=pytest.mark.soak, id="six"),
    ],
)
def test_every_balancer_succeeds_at_once_while_another_is_dead(new_host, names, count, is_spread) -> None:
    balancers = start_cluster(new_host, names, count)
    authority = balancers[0].authority
    for number, name in enumerate(names if is_spread else ()):
        authority.resolve(name, balancers[number % count].host.address)
    for balancer in balancers:
        balancer.wait_until_served(*names)
        assert "cannot order" not in balancer.host.log("gossip-lb")
    assert authority.issued == count * len(names)


def test_wrong_dns_record_is_reported_and_blocks_no_other_name(new_host) -> None:
    balancer = new_balancer(new_host, [SHOP, API])
    balancer.authority.resolve(API, balancer.authority.host.address)
    balancer.start().wait_until_served(SHOP)
    balancer.wait_for_problem(API)
    assert re.fullmatch(
        rf"cannot order .* {API}: .*connection refused; next attempt at .*", balancer.problems()
    )
    assert re.search(
        rf"cannot order a certificate.* host={API} .*refused.* next_attempt=", balancer.host.log("gossip-lb")
    )
    metrics = balancer.host.sh("curl -sS http://127.0.0.1:7374/metrics")
    assert f'gossip_lb_certificate_retry_timestamp_seconds{{name="{API}",reason="connection"}}' in metrics


@pytest.mark.parametrize(
    "step",
    [
        "/finalize-order/",
        *(
            pytest.param(step, marks=pytest.mark.soak)
            for step in ("/dir", "/sign-me-up", "/order-plz", "/authZ/", "/chalZ/", "/my-order/", "/certZ/")
        ),
    ],
)
def test_order_that_is_killed_yields_one_certificate(new_host, step) -> None:
    balancer = new_balancer(new_host)
    authority = balancer.authority
    authority.behave(hang_after=step)
    balancer.start()
    eventually(
        lambda: "hanging" in authority.host.log("gateway"), what=lambda: balancer.host.log("gossip-lb")
    )
    assert balancer.clients()
    balancer.kill()
    eventually(lambda: not balancer.clients(), what="the client has exited")
    assert balancer.get_plain(SHOP).endswith("503")
    authority.behave()
    balancer.start().wait_until_served(SHOP)
    assert authority.issued == 1


def test_own_certificates_and_the_thumbprint_rule_work_alongside(new_host) -> None:
    balancer, thumbprint = new_balancer(new_host), "t" * 43
    own = balancer.host.directory / "own"
    own.mkdir()
    (own / "api.pem").write_bytes(issue(API).combined)
    balancer.configure([SHOP, API], f'[lb.https]\ncertificates = "{own}"\nacme_thumbprint = "{thumbprint}"\n')
    balancer.start().wait_until_served(SHOP)
    assert balancer.get(API, root="ca.pem") == "503"
    for name in (SHOP, API):
        assert balancer.get_plain(name, f"{CHALLENGES}/token") == f"token.{thumbprint} 200"
    assert balancer.authority.issued == 1


@pytest.mark.soak
@pytest.mark.parametrize("fault", ["down", "hang", "rate limit", "wrong DNS"])
def test_fault_is_named_and_the_order_later_succeeds(new_host, fault) -> None:
    balancer = new_balancer(new_host)
    authority = balancer.authority
    balancer.start().wait_until_served(SHOP)
    begin, text, end = {
        "down": (authority.stop, "Connection refused", authority.start),
        "hang": (lambda: authority.behave(hang_after="/order-plz"), "did not respond", authority.behave),
        "rate limit": (
            lambda: authority.behave(rate_limited="/order-plz", retry_after=40),
            "too many new orders",
            authority.behave,
        ),
        "wrong DNS": (
            lambda: authority.resolve(API, authority.host.address),
            "connection refused",
            lambda: authority.resolve(API, balancer.host.address),
        ),
    }[fault]
    begin()
    began = time.monotonic()
    balancer.configure([SHOP, API])
    balancer.command("reload")
    balancer.wait_for_problem(text)
    assert balancer.get(SHOP) == "503"
    end()
    balancer.wait_until_served(API)
    assert balancer.problems() == ""
    assert fault != "rate limit" or time.monotonic() - began > 40
    assert authority.issued == 2


@pytest.mark.soak
def test_full_disk_is_named_and_orders_nothing(new_host) -> None:
    balancer = new_balancer(new_host)
    storage = balancer.host.directory / ".lb.acme"
    storage.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", storage], check=True)
    try:
        balancer.start().wait_until_served(SHOP)
        with pytest.raises(OSError, match="No space"):
            (storage / "filler").write_bytes(bytes(512 * 1024))
        balancer.configure([SHOP, API])
        balancer.command("reload")
        balancer.wait_for_problem("o space left")
        assert (balancer.get(SHOP), balancer.authority.requests("/order-plz")) == ("503", 1)
        (storage / "filler").unlink()
        balancer.wait_until_served(API)
    finally:
        subprocess.run(["umount", "--lazy", storage], check=True)


@pytest.mark.soak
def test_twenty_restarts_order_nothing_and_no_email_contacts_nothing(new_host) -> None:
    balancer = new_balancer(new_host)
    authority = balancer.authority
    balancer.start().wait_until_served(SHOP)
    for _ in range(20):
        balancer.kill()
        balancer.start()
        eventually(lambda: balancer.problems() == "", interval=0.5)
    balancer.configure([SHOP, API])
    balancer.command("reload")
    balancer.wait_until_served(API)
    assert (authority.requests("/order-plz"), authority.issued) == (2, 2)

    balancer.kill()
    contacts = authority.requests("/")
    balancer.configure([SHOP, "new.example.com"], email="")
    balancer.start()
    eventually(lambda: balancer.get_plain(SHOP).endswith("503"), what="the redirect has ended")
    assert authority.requests("/") == contacts


@pytest.mark.soak
def test_authoritys_suggestion_advances_the_renewal(new_host) -> None:
    balancer = new_balancer(new_host)
    balancer.authority.behave(renewal_window={"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"})
    balancer.start().wait_until_served(SHOP)
    (record,) = (balancer.host.directory / ".lb.acme").glob("*/hosts/*.json")
    for attempt in Retry():
        with attempt:
            certificate = json.loads(record.read_text())["content"]["certificate"]
            assert certificate["renew_at"] < certificate["not_before"]
    # The suggestion also applies to each new certificate, but only two early renewals are allowed.
    eventually(lambda: balancer.authority.issued >= 3, 120, interval=1)
    newest = re.findall(r"Issued certificate serial (\w+)", balancer.authority.host.log("pebble"))[-1]
    eventually(lambda: int(balancer.serial(SHOP).replace(":", ""), 16) == int(newest, 16))
    assert balancer.authority.issued == 3


@pytest.mark.soak
def test_new_authority_replaces_the_certificate(new_host) -> None:
    balancer = new_balancer(new_host)
    balancer.start().wait_until_served(SHOP)
    balancer.kill()
    moved = Balancer(balancer.host, Authority(new_host("other"), balancer.host.address))
    moved.start().wait_until_served(SHOP)
    with pytest.raises(NotReadyError):
        balancer.get(SHOP)


@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_ten_minutes_with_short_certificates_lose_no_request(new_host) -> None:
    balancer = new_balancer(new_host, lifetime=120)
    balancer.start()
    start_application(new_host, balancer)
    eventually(lambda: balancer.get(SHOP) == "200")
    options = f"--cacert {balancer.authority.root} --connect-to ::{balancer.host.address}: --rate 10/s"
    # Each request has a connection of its own, so each request verifies the certificate.
    requests = f"--http1.1 --no-sessionid -H Connection:close 'https://{SHOP}/?[1-6000]'"
    load = balancer.host.start("load", f"curl -sS {options} -o /dev/null -w '%{{http_code}}\\n' {requests}")
    load.wait()
    assert balancer.host.log("load").split() == ["200"] * 6000
    assert balancer.authority.issued >= 8
