"""Real ACME servers, each on a host of its own: Pebble, Let's Encrypt's test authority, and Caddy."""

import json
import sys
from pathlib import Path

from tests.e2e.https.gateway import PEBBLE_PORT
from tests.support.certificates import issue
from tests.support.waiting import eventually

CADDYFILE = """{
    admin off
    auto_https off
    ocsp_stapling off
    skip_install_trust
    pki {
        ca local
    }
}
:443 {
    tls tls.pem tls.pem
    acme_server
}
"""


class Authority:
    """An ACME server at `url`, for which every name resolves to `address`.

    `bindings` are keys by key ID. With them, each account needs an external account binding.
    """

    def __init__(
        self, host, address: str, *, lifetime: int = 90 * 86_400, bad_nonces: int = 0, bindings=None
    ) -> None:
        self.host, self.url = host, f"https://{host.address}/dir"
        (host.directory / "tls.pem").write_bytes(issue(host.address).combined)
        settings = {
            "listenAddress": f":{PEBBLE_PORT}",
            "managementListenAddress": ":15000",
            "httpPort": 80,
            "certificate": "tls.pem",
            "privateKey": "tls.pem",
            "certificateValidityPeriod": lifetime,
            "externalAccountBindingRequired": bool(bindings),
            "externalAccountMACKeys": bindings or {},
        }
        (host.directory / "pebble.json").write_text(json.dumps({"pebble": settings}))
        only_dns = "-http01 '' -https01 '' -tlsalpn01 '' -defaultIPv6 ''"
        host.start("dns", f"pebble-challtestsrv {only_dns} -defaultIPv4 {address}")
        host.env |= {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": "0"}
        host.env["PEBBLE_WFE_NONCEREJECT"] = str(bad_nonces)
        host.start("pebble", "pebble -config pebble.json -dnsserver 127.0.0.1:8053")
        eventually(lambda: host.sh("ss -Hlun sport = 8053"), what="the DNS server listens")
        self.behave()
        self.start()
        eventually(lambda: not host.sh("curl -sSfk -o root.pem https://127.0.0.1:15000/roots/0"))
        self.root = host.directory / "root.pem"

    def start(self) -> None:
        """Accept connections at `url`."""
        self._gateway = self.host.start(
            "gateway", f"{sys.executable} {Path(__file__).with_name('gateway.py')}"
        )
        eventually(lambda: self.host.sh("curl -sSfk https://127.0.0.1/dir"), what="Pebble listens")

    def stop(self) -> None:
        """Refuse connections at `url`. Accounts and orders are kept."""
        self._gateway.kill()
        self._gateway.wait()

    def behave(self, **behaviour: object) -> None:
        """Replace the faults of the gateway."""
        (self.host.directory / "gateway.new").write_text(json.dumps(behaviour))
        (self.host.directory / "gateway.new").replace(self.host.directory / "gateway.json")

    def resolve(self, name: str, address: str) -> None:
        """Make the DNS server respond with `address` for `name`."""
        record = json.dumps({"host": name, "addresses": [address]})
        for action in ("clear-a", "add-a"):
            self.host.sh(f"curl -sSf -d '{record}' http://127.0.0.1:8055/{action}")

    def requests(self, path: str) -> int:
        """Return the number of responses to paths that begin with `path`."""
        return self.host.log("gateway").count(f" {path}")

    @property
    def issued(self) -> int:
        """The number of certificates that Pebble has issued."""
        return self.host.log("pebble").count("Issued certificate serial")


class Caddy:
    """Caddy's ACME server at `url`, for which `name` resolves to `address`."""

    def __init__(self, host, name: str, address: str) -> None:
        self.url = f"https://{host.address}/acme/local/directory"
        self.root = host.directory / "caddy/pki/authorities/local/root.crt"
        (host.directory / "tls.pem").write_bytes(issue(host.address).combined)
        (host.directory / "hosts").write_text(f"{address} {name}\n")
        (host.directory / "Caddyfile").write_text(CADDYFILE)
        host.env |= dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(host.directory))
        host.start("caddy", "unshare --mount sh -ec 'mount --bind hosts /etc/hosts; exec caddy run'")
        eventually(lambda: host.sh(f"curl -sSfk {self.url}"), what=lambda: host.log("caddy"))
