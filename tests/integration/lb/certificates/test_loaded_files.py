"""Which changes of certificate files make a worker outdated."""

import time

import pytest
import trio

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync import certificate_files
from lb.haproxy.sync.certificate_files import DIGEST_NAME, CertificateFiles
from lb.policy.view import WorkerIdentity

pytestmark = pytest.mark.trio
OLD_WORKER, NEW_WORKER = WorkerIdentity(7, 100), WorkerIdentity(8, int(time.time()) + 86_400)


@pytest.fixture
def content(site, monkeypatch):
    """Provide a configuration that names two directories and a crt-list."""
    monkeypatch.setattr(certificate_files, "POLL_INTERVAL", 0.001)
    (site.directory / "certs").mkdir()
    (site.directory / "authorities").mkdir()
    (site.directory / "list").write_text(f"{site.directory}/listed.pem\n")
    (site.directory / "listed.pem").write_text("first")
    options = f"ssl crt {site.directory}/certs crt-list {site.directory}/list"
    options += f" ca-file {site.directory}/authorities crl-file {site.directory}/revoked"
    return f"frontend www\n    bind :443 {options}\n".encode()


async def started(site, content):
    """Return the knowledge of a new gossip-lb, once it has seen that the files are not being written."""
    files = CertificateFiles(ConfigFile(site.config, Validator()), site.haproxy)
    await files.follow(content)
    assert await files.unloaded_digest(OLD_WORKER) is None
    with trio.CancelScope() as watching:
        await files.watch(watching.cancel)
    return files


@pytest.mark.parametrize(
    ("name", "matters"),
    [
        ("certs/shop.pem", True),
        ("certs/.shop.pem.swp", False),
        ("certs/shop.pem.ocsp", False),
        ("certs/shop", True),
        *((f"authorities/root.{suffix}", True) for suffix in ("pem", "crt", "cer", "crl")),
        ("authorities/index.txt", False),
        ("revoked", True),
        ("revoked.key", False),
        ("list", True),
        ("listed.pem", True),
        ("listed.pem.key", True),
    ],
)
async def test_a_change_while_gossip_lb_is_stopped_matters_if_haproxy_loads_the_file(
    site, content, name, matters
):
    files = await started(site, content)
    assert await files.unloaded_digest(NEW_WORKER) is None
    with (site.directory / name).open("a") as file:
        file.write("# changed\n")
    files = await started(site, content)
    assert await files.unloaded_digest(NEW_WORKER) == (await files.digest(content) if matters else None)


async def test_a_record_that_cannot_be_stored_costs_only_one_reload(site, content, caplog):
    (site.directory / DIGEST_NAME).mkdir()
    files = await started(site, content)
    digest = await files.unloaded_digest(OLD_WORKER)
    assert digest is not None
    await files.record(OLD_WORKER, digest)
    assert DIGEST_NAME in caplog.records[-1].reason
    assert await files.unloaded_digest(OLD_WORKER) is None
    assert await files.unloaded_digest(NEW_WORKER) is None


async def test_a_configuration_without_certificates_is_never_outdated(site, content):
    files = await started(site, content)
    await files.unloaded_digest(NEW_WORKER)
    await files.follow(b"frontend www\n")
    assert await files.digest(b"frontend www\n") is None
    assert await files.unloaded_digest(NEW_WORKER) is None
