"""A real worker gets renewed certificates without a reload, unless commands cannot deliver them."""

import logging
import socket
import ssl
from contextlib import asynccontextmanager

import pytest
import trio
from cryptography.hazmat.primitives.asymmetric import rsa

from lb.certificates import watch
from lb.cli import run as gossip_lb
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.sync import certificate_files
from tests.integration.lb.log_events import logged
from tests.integration.lb.run_harness import balancing
from tests.support.certificates import INTERMEDIATE_CA, authority, client_context, issue, revocation_list
from tests.support.real_haproxy import HOST, free_port, web_servers
from tests.support.waiting import TIMEOUT, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SHOP, API = "shop.example.com", "api.example.com"
FALLBACK = "cannot replace certificates by commands: reloading"


class Shop:
    """A load balancer with two HTTPS ports."""

    def __init__(self, site, caplog):
        self.site, self._caplog = site, caplog
        self.ports = free_port(), free_port()
        self.admin = CommandSocket(site.sockets.admin, TIMEOUT)
        self._source = site.directory / "source"
        self._source.mkdir()

    def install(self, **files):
        for name, issued in files.items():
            (self._source / f"{name}.pem").write_bytes(issued.combined)

    @asynccontextmanager
    async def running(self, bind_options="", **settings):
        https = {
            "certificates": str(self._source),
            "listen": [f"{HOST}:{port}{bind_options}" for port in self.ports],
        }
        async with balancing(self.site, https=https, **settings) as self.scene:
            await self.scene.runs()
            await self.command("freeze")  # waits for the current round
            await self.command("unfreeze")
            self._worker = await self.site.haproxy.identity()
            yield

    async def command(self, *words):
        assert await trio.to_thread.run_sync(gossip_lb, [*words, "--config-path", str(self.site.config)]) == 0

    async def was_reloaded(self):
        return await self.site.haproxy.identity() != self._worker

    async def serves(self, issued, name=SHOP, *, ciphers=None):
        """Wait until new handshakes get `issued`, and until the round that has applied it is over."""
        context = client_context()
        context.check_hostname = False
        if ciphers:
            context.maximum_version = ssl.TLSVersion.TLSv1_2
            context.set_ciphers(ciphers)

        def is_served(port):
            with context.wrap_socket(
                socket.create_connection((HOST, port), TIMEOUT), server_hostname=name
            ) as tls:
                return tls.getpeercert(binary_form=True) == issued.der

        for port in self.ports:
            await eventually_async(lambda port=port: trio.to_thread.run_sync(is_served, port))
        await self.scene.balancer._applier.wait_until_idle()

    async def accepts(self, issued):
        """Return whether a client with the certificate `issued` gets a response."""
        context, path = client_context(), self.site.directory / "client.pem"
        path.write_bytes(issued.combined)
        context.load_cert_chain(path)
        stream = trio.SSLStream(
            await trio.open_tcp_stream(HOST, self.ports[0]), context, server_hostname=SHOP
        )
        try:
            await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
            return bool(await stream.receive_some())
        except trio.BrokenResourceError:
            return False
        finally:
            await trio.aclose_forcefully(stream)

    async def reports(self, problem):
        await eventually_async(lambda: problem in self.scene.balancer._applier.status.problem)

    async def has_read(self, count):
        await eventually_async(lambda: self._caplog.messages.count("certificate renewed") >= count)


@pytest.fixture
def shop(site, caplog, monkeypatch):
    caplog.set_level(logging.DEBUG, "lb")
    for module in (watch, certificate_files):
        monkeypatch.setattr(module, "POLL_INTERVAL", 0.05)
    shop = Shop(site, caplog)
    shop.install(a=issue(SHOP))
    return shop


def with_chain_of(size):
    issuer = INTERMEDIATE_CA
    while len(issuer.chain) < size:
        issuer = authority(f"intermediate {len(issuer.chain)}", issuer)
    issued = issue(SHOP, issuer=issuer)
    assert len(issued.combined) > size
    return issued


async def test_pair_default_and_wildcard_are_renewed_after_the_loaded_files_are_gone(shop):
    rsa_key, many = rsa.generate_private_key(65537, 2048), [f"n{n}.example.net" for n in range(150)]

    def renew():
        files = {
            "a": issue(SHOP),
            "b": issue(SHOP, key=rsa_key),
            "c": issue(*many),
            "d": issue("*.example.org"),
        }
        shop.install(**files)
        return files

    renew()
    async with shop.running():
        loaded = [
            *shop.site.directory.glob(".lb.certificates/*.pem"),
            *shop.site.directory.glob(".lb.crt-lists/*"),
        ]
        for _ in range(2):
            files = renew()
            expected = {
                SHOP: "a",
                None: "a",
                "unknown": "a",
                many[0]: "c",
                many[-1]: "c",
                "x.example.org": "d",
            }
            for name, file in expected.items():
                await shop.serves(files[file], name)
            await shop.serves(files["b"], ciphers="ECDHE+aRSA")
            for path in loaded:
                path.unlink(missing_ok=True)
        assert not await shop.was_reloaded()


async def test_renewal_with_a_new_server_and_its_rollback_need_no_reload(shop, caplog):
    old, new = issue(SHOP), with_chain_of(12_000)
    shop.install(a=old)
    async with web_servers("a") as ports, shop.running():
        await shop.command("freeze")
        shop.install(a=new)
        await shop.scene.join_server("a", ports["a"])
        await shop.has_read(1)
        await eventually_async(lambda: shop.scene.balancer._applier.desired.config.servers)
        await shop.serves(old)
        await shop.command("unfreeze")
        await shop.serves(new)
        await shop.scene.runs("a")
        swap = logged(caplog, "lb.swap")[-1]
        assert swap.path == "runtime"
        assert "certificates changed" in swap.reason
        await shop.command("rollback")
        await shop.serves(old)
        assert not await shop.was_reloaded()


async def test_open_transaction_of_another_certificate_is_aborted(shop):
    other, new = issue(API), issue(SHOP)
    shop.install(b=other)
    async with shop.running():
        path = shop.scene.balancer._core.certificates.published.found.certificates[1].path
        payload = issue(API).combined.decode().splitlines()
        assert "created" in await shop.admin.ask(f"set ssl cert {path}", payload=payload)
        shop.install(a=new)
        await shop.serves(new)
        await shop.serves(other, API)
        assert not await shop.was_reloaded()


@pytest.mark.parametrize(
    ("renew", "settings", "warnings"),
    [
        pytest.param(lambda: with_chain_of(20_000), {}, 1, id="long chain"),
        pytest.param(lambda: issue(SHOP, API), {}, 0, id="new name"),
        pytest.param(lambda: issue(SHOP), {"mode": "reload"}, 0, id="mode"),
    ],
)
async def test_reload_serves_what_commands_cannot(shop, caplog, renew, settings, warnings):
    new = renew()
    async with shop.running(**settings):
        shop.install(a=new)
        await shop.serves(new)
        assert await shop.was_reloaded()
    assert caplog.messages.count(FALLBACK) == warnings


async def test_key_that_exceeds_haproxys_buffer_is_served_and_not_logged(shop, caplog):
    new = with_chain_of(9000)
    async with shop.running(" alpn http/1.1", haproxy={"global_lines": ["tune.bufsize 8192"]}):
        shop.install(a=new)
        await shop.serves(new)
        (copy,) = shop.scene.balancer._core.certificates.published.found.certificates
    log = str([vars(record) for record in caplog.records])
    assert not [line for line in copy.path.read_text().splitlines() if len(line) > 20 and line in log]


async def test_list_that_an_operator_has_changed_in_the_worker_is_reloaded(shop):
    new, last = issue(API), issue("last.example.com")
    shop.install(b=issue(API), c=last)
    async with shop.running():
        published = shop.scene.balancer._core.certificates.published
        command = f"del ssl crt-list {published.crt_list} {published.found.certificates[1].path}"
        assert "deleted" in await shop.admin.ask(command)
        shop.install(b=new)
        await shop.serves(new, API)
        await shop.serves(last, "last.example.com")


async def test_operators_own_crt_file_reloads_only_if_it_has_changed_too(shop):
    path = shop.site.directory / "own.pem"
    path.write_bytes(issue(API).combined)
    first, second, own = issue(SHOP), issue(SHOP), issue(API)
    async with shop.running(f" crt {path}"):
        shop.install(a=first)
        await shop.serves(first)
        assert not await shop.was_reloaded()
        await shop.command("freeze")
        path.write_bytes(own.combined)
        shop.install(a=second)
        await eventually_async(
            lambda: shop.scene.balancer._applier.desired.content != shop.site.config.read_bytes()
        )
        await shop.command("unfreeze")
        await shop.serves(second)
        await shop.serves(own, API)


@pytest.mark.soak
@pytest.mark.timeout(300)
async def test_five_hundred_certificates_are_renewed_at_once(shop):
    old, new = ({f"n{n}": issue(f"n{n}.example.com") for n in range(499)} for _ in range(2))
    shop.install(**old)
    async with shop.running():
        shop.install(**new)
        for name, issued in new.items():
            await shop.serves(issued, f"{name}.example.com")
        assert not await shop.was_reloaded()


async def test_changed_authorities_take_effect_once_their_file_is_complete(shop):
    old, new = authority("old"), authority("new")
    old_client, new_client = issue("ann", issuer=old), issue("bob", issuer=new)
    path = shop.site.directory / "ca.pem"
    path.write_bytes(old.pem)
    async with shop.running(f" verify required ca-file {path}"):
        path.write_bytes(new.pem + old.pem[:100])
        await shop.reports("is incomplete")
        with path.open("wb", buffering=0) as file:
            file.write(new.pem)  # which is a valid file
            await shop.reports("still writing")
            assert await shop.accepts(old_client)
            assert not await shop.accepts(new_client)
            file.write(old.pem)
        await eventually_async(lambda: shop.accepts(new_client))
        assert await shop.accepts(old_client)


async def test_revocation_list_causes_a_reload_only_if_its_content_changes(shop):
    root = authority("clients")
    ann, bob = issue("ann", issuer=root), issue("bob", issuer=root)
    authorities, revoked = shop.site.directory / "ca.pem", shop.site.directory / "crl.pem"
    authorities.write_bytes(root.pem)
    revoked.write_bytes(revocation_list(root))

    async def rejects_bob():
        return not await shop.accepts(bob)

    async with shop.running(f" verify required ca-file {authorities} crl-file {revoked}"):
        await eventually_async((shop.site.directory / certificate_files.DIGEST_NAME).exists)
        for path in authorities, revoked:
            path.write_bytes(path.read_bytes())
        shop.install(a=(renewed := issue(SHOP)))
        await shop.serves(renewed)
        assert not await shop.was_reloaded()
        assert await shop.accepts(bob)
        revoked.write_bytes(revocation_list(root, bob))
        await eventually_async(rejects_bob)
        assert await shop.accepts(ann)
