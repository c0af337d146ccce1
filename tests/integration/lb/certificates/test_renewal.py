"""Real HAProxy serves renewed certificate files without a signal, and never loads bad files."""

from contextlib import asynccontextmanager

import pytest
import trio

from lb.haproxy.config.parser import renew_digest
from lb.haproxy.sync import certificate_files
from lb.haproxy.sync.applier import ConfigApplier
from lb.system.file_watch import stamps_of
from tests.integration.lb.haproxy.sync.applier_harness import applying, desired
from tests.integration.lb.log_events import messages, reasons
from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import FLAGS, OWN
from tests.support.certificates import Issued, client_context, issue
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

NAME = "shop.example.com"
POLL_INTERVAL = 0.05


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(certificate_files, "POLL_INTERVAL", POLL_INTERVAL)


async def served(site: HAProxySite) -> bytes:
    context = client_context()
    connection = await trio.open_tcp_stream(HOST, site.port)
    async with trio.SSLStream(connection, context, server_hostname=NAME, https_compatible=True) as stream:
        await stream.do_handshake()
        return stream.getpeercert(binary_form=True)


async def serves(site: HAProxySite, issued: Issued) -> None:
    """Wait until clients get `issued`. A failed handshake fails the test."""

    async def is_served() -> bool:
        return await served(site) == issued.der

    await eventually_async(is_served)


async def reloads(site: HAProxySite) -> int:
    return (await site.haproxy.master.wait_until_reachable(trio.current_time() + 20)).reloads


async def until_files_are_compared(applier: ConfigApplier) -> None:
    """Wait for a round that has seen the current files, and would have reloaded HAProxy for them."""
    files = applier._target.certificates
    await eventually_async(lambda: files._settled == stamps_of(files._paths()))
    for _ in range(2):  # the first round may have begun earlier
        applier.check_now()
        await applier.wait_for_round()


def with_tls(site: HAProxySite, options: str) -> bytes:
    bind = f"bind {HOST}:{site.port}"
    return site.content({}).replace(bind.encode(), f"{bind} ssl {options}".encode())


@asynccontextmanager
async def applied(site: HAProxySite, content: bytes):
    async with applying(site) as applier:
        applier.want(desired(content, "start"))
        await applier.wait_for_round()
        await until_files_are_compared(applier)
        yield applier


@pytest.mark.parametrize("option", ["crt site", "crt-list list"])
async def test_renewal_in_a_user_managed_file_is_served(site: HAProxySite, option: str) -> None:
    (site.directory / "site").mkdir()
    (site.directory / "list").write_text(f"# comment\nsite/a.pem [alpn h2] {NAME}\n")

    def install(issued: Issued) -> Issued:
        (site.directory / "site/a.pem").write_bytes(issued.chain)
        (site.directory / "site/a.pem.key").write_bytes(issued.key)
        return issued

    install(issue(NAME))
    text = OWN.format(address=f"{HOST}:{site.port} ssl {option}")
    site.config.write_text(text.replace("global\n", f"global\n    default-path origin {site.directory}\n"))
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await serves(site, install(issue(NAME)))


async def test_changed_sni_filters_in_a_crt_list_take_effect(site: HAProxySite) -> None:
    first, second, crt_list = (site.directory / name for name in ("a.pem", "b.pem", "list"))
    old, new = issue(NAME), issue(NAME)
    first.write_bytes(old.combined)
    second.write_bytes(new.combined)
    crt_list.write_text(f"{first} {NAME}\n{second} other.example.com\n")
    content = with_tls(site, f"crt-list {crt_list}")
    async with site.running(content), applied(site, content):
        assert await served(site) == old.der
        crt_list.write_text(f"{first} other.example.com\n{second} {NAME}\n")
        await serves(site, new)


async def test_rejected_configuration_is_retried_when_its_missing_certificate_appears(site) -> None:
    present, missing, new = site.directory / "a.pem", site.directory / "b.pem", issue(NAME)
    present.write_bytes(issue(NAME).combined)
    async with site.running(with_tls(site, f"crt {present}")), applying(site) as applier:
        applier.want(desired(renew_digest(with_tls(site, f"crt {missing}")), "another certificate"))
        await eventually_async(lambda: applier.rejected)
        missing.write_bytes(new.combined)
        await serves(site, new)  # the backoff alone would take five minutes


async def test_bad_files_change_nothing_and_are_reported_once(site: HAProxySite, caplog) -> None:
    path, old, new = site.directory / "a.pem", issue(NAME), issue(NAME)
    path.write_bytes(old.combined)
    content = with_tls(site, f"crt {path}")
    async with site.running(content), applied(site, content) as applier:
        before = await reloads(site)
        bad_files = (new.combined[:-60], new.chain + old.key, new.key + new.chain + old.chain[:-60])
        for count, bad in enumerate(bad_files, 1):
            path.write_bytes(bad)
            await eventually_async(lambda count=count: len(messages(caplog, "lb.refused")) == count)
            await eventually_async(lambda: str(path) in applier.status.problem)
        assert (await reloads(site), await served(site)) == (before, old.der)
        assert [str(path) in reason for reason in reasons(caplog, "lb.refused")] == [True] * len(bad_files)
        path.write_bytes(new.combined)
        await serves(site, new)
        await eventually_async(lambda: not applier.status.problem)
        path.write_bytes(new.combined)  # the same content needs no reload
        await until_files_are_compared(applier)
        assert await reloads(site) == before + 1


async def test_new_ocsp_response_in_a_certificate_directory_is_not_a_renewal(site: HAProxySite) -> None:
    directory = site.directory / "site"
    directory.mkdir()
    (directory / "a.pem").write_bytes(issue(NAME).combined)
    content = with_tls(site, f"crt {directory}")
    async with site.running(content), applied(site, content) as applier:
        await eventually_async(lambda: not applier.status.problem)
        before = await reloads(site)
        (directory / "a.pem.ocsp").write_bytes(b"a response")
        await until_files_are_compared(applier)
        assert (await reloads(site), applier.status.problem) == (before, "")


async def test_restart_reloads_only_after_a_renewal(site: HAProxySite) -> None:
    path = site.directory / "a.pem"
    path.write_bytes(issue(NAME).combined)
    content = with_tls(site, f"crt {path}")
    async with site.running(content):
        for count in (1, 2):  # without a stored digest, and with one
            new = issue(NAME)
            path.write_bytes(new.combined)
            async with applied(site, content):
                await serves(site, new)
                assert await reloads(site) == count
        async with applied(site, content):
            assert await reloads(site) == 2
