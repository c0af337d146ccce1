"""certbot and lego order and renew a certificate with the manual's commands, from a Pebble of their own.

The commands run unchanged, except that their paths are moved into the host's directory.
"""

import re
import shutil
import ssl

import pytest

from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import ACME_CLIENTS, API, SHOP, blocks
from tests.support.certificates import ROOT_CA
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("netns", "haproxy", "curl", "openssl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(300),
]

_, REGISTER, SETTINGS, _, CHALLENGE, ORDER = blocks(ACME_CLIENTS, "Use certbot")


class Site:
    """A load balancer whose ACME `client` knows only Pebble."""

    def __init__(self, new_host, client: str, options: str) -> None:
        self.host = host = new_host("lb-1")
        authority = Authority(new_host("pebble"), host.address)
        self._server = authority.url
        programs = host.directory / "usr/local/sbin"
        for directory in (programs, host.directory / "etc/cron.d", host.directory / "var/lib/letsencrypt"):
            directory.mkdir(parents=True)
        wrapper = (
            f'#!/bin/sh\nexec {shutil.which(client)} --server {self._server} {self.moved(options)} "$@"\n'
        )
        (programs / client).write_text(wrapper)
        (programs / client).chmod(0o755)
        (host.directory / ".curlrc").write_text(
            f'connect-to = "::{host.address}:"\ncacert = {authority.root}\n'
        )
        trusted = host.directory / "root.pem"
        trusted.write_bytes(ROOT_CA.pem)
        host.env |= dict.fromkeys(("REQUESTS_CA_BUNDLE", "LEGO_CA_CERTIFICATES"), str(trusted))
        host.env |= {"PATH": f"{programs}:{host.env['PATH']}", "CURL_HOME": str(host.directory)}

    def moved(self, text: str) -> str:
        """Return text of the manual with this host's paths and ACME server, and without installing."""
        text = re.sub(r"(?m)^apt install .*$", "", text)
        text = text.replace("acme-v02.api.letsencrypt.org", self._server.split("/")[2])
        return re.sub(r"/(etc|var|usr/local)/", rf"{self.host.directory}/\1/", text)

    def type(self, commands: str) -> str:
        """Run commands of the manual once."""
        return self.host.sh(self.moved(commands))

    def start(self, settings: str) -> None:
        """Start gossip-lb, and repeat the manual's check until HAProxy answers challenges."""
        (self.host.directory / "lb.toml").write_text(self.moved(settings))
        self.host.start_balancer()
        eventually(lambda: re.fullmatch(r"test\..{43}", self.type(CHALLENGE)), what="challenges are answered")

    def wait_until_served(self, path: str) -> bytes:
        """Wait until a verifying client gets the certificate in the file `path` for both hosts. Return it."""
        leaf = self.type(f"openssl x509 -in {path}")
        for name in (SHOP, API):
            request = f"curl -sS -o /dev/null -w '%{{certs}}' https://{name}/"
            eventually(
                lambda request=request: leaf in self.host.sh(request), what=f"{name} has the certificate"
            )
        return ssl.PEM_cert_to_DER_cert(leaf)


@pytest.mark.needs("certbot")
def test_certbot_orders_at_the_first_attempt_and_renews(new_host) -> None:
    options = (
        "--config-dir /etc/letsencrypt --work-dir /var/lib/letsencrypt --logs-dir /var/log/letsencrypt "
        "--non-interactive --agree-tos --email you@example.com --no-eff-email --no-random-sleep-on-renew"
    )
    site, path = Site(new_host, "certbot", options), f"/etc/letsencrypt/live/{SHOP}/cert.pem"
    site.type(REGISTER)
    site.start(SETTINGS)
    site.type(ORDER)
    first = site.wait_until_served(path)
    site.type(*blocks(ACME_CLIENTS, "Test a renewal"))
    assert site.wait_until_served(path) != first
    assert "level=warn" not in "".join(re.findall(".*certificate.*", site.host.log("gossip-lb")))


@pytest.mark.needs("lego")
def test_lego_orders_at_the_first_attempt_and_renews(new_host) -> None:
    prepare, setting, order, renew = blocks(ACME_CLIENTS, "Use lego instead of certbot")
    site, path = Site(new_host, "lego", ""), f"/etc/lego/certificates/{SHOP}.crt"
    site.type(prepare)
    site.start(re.sub("certificates = .*\n", setting, SETTINGS))
    site.type(order)
    first = site.wait_until_served(path)
    site.type(renew)
    assert site.wait_until_served(path) != first
    assert "level=warn" not in "".join(re.findall(".*certificate.*", site.host.log("gossip-lb")))
