"""The HTTPS settings, and the frontend rules for HTTPS. The module does no I/O.

`HttpsSettings` is what the operator writes in ``[lb.https]``. `Https` adds what gossip-lb has found on disk:
the certificates and the ACME account. `lb.certificates.service` finds those.
"""

import re
from collections.abc import Iterable, Iterator
from ipaddress import ip_network
from typing import Annotated

from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import ConfigError
from gossip.settings.setting import Implied
from gossip.text.host_port import MAX_PORT
from lb.certificates.published import Redirects
from lb.haproxy.render.routes import CHALLENGES, REQUEST_HOST
from lb.haproxy.render.table_key import Key, check_values
from lb.haproxy.render.values import acl_lines, check_binds, check_path

HTTPS_PORT = 443
IMAGE_HTTPS_PORT = 8443
MAX_PATH = 1000
MAX_TRUSTED_PROXIES = 1000
_DEFAULT_LISTEN = Implied((f"*:{HTTPS_PORT}",))
_THUMBPRINT = re.compile(r"[A-Za-z0-9_-]{43}")
_HSTS_HEADER = "Strict-Transport-Security"
_HSTS_MAX_AGE = re.compile(r"([0-9]{1,9})([smhd])")
_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86_400}
_RETIRED_HOST = re.compile(r"(\*\.)?[a-z0-9_.:-]{1,253}")
_CERTIFICATE_NAME = re.compile(r"(\*\.)?[a-z0-9_][a-z0-9_.-]{0,252}")
_SAYS_HTTPS = "{ req.hdr(x-forwarded-proto) -i https }"
_SENT_HTTPS_VARIABLE = "txn.lb_sent_https"
_SENT_HTTPS = f"{{ var({_SENT_HTTPS_VARIABLE}) -m found }}"
"""Whether `_SAYS_HTTPS` was true before `forwarding_rules` replaced the header."""
UNLISTED_PROXY_VARIABLE = "proc.lb_unlisted_proxy"
"""The last peer whose ``X-Forwarded-Proto: https`` for an automatic host was replaced."""
_OWN_ACL = f"has_certificate {REQUEST_HOST} -m str"
_WILDCARD_ACL = f"has_certificate {REQUEST_HOST},field(2,.,0) -m str"
_EXCEPTION_ACL = f"wildcard_exception {REQUEST_HOST} -m str"
_AUTOMATIC_ACL = f"automatic_redirect {REQUEST_HOST} -m str"


class HttpsSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The table ``[lb.https]``. HTTPS is on if `certificates` or ``acme_email`` is set.

    Raises:
        ConfigError: a value is invalid, or is not safe to write into haproxy.cfg.
    """

    certificates: Annotated[str, Key()] = ""
    """Absolute path of a directory with your own certificates and keys."""
    listen: Annotated[tuple[str, ...], Key(check=check_binds)] = _DEFAULT_LISTEN
    """Addresses on which HAProxy accepts HTTPS.

    With `acme_email`, the HAProxy image listens on `:8443` and redirects to port 443.
    """
    redirect: Annotated[bool, Key()] = True
    """Redirect HTTP to HTTPS for hosts that have a certificate."""
    redirect_port: Annotated[int | None, Key()] = None
    """Port in that redirect. Set it if a container's port is published under another number.

    Default: the first port in `listen`.
    """
    acme_account: Annotated[str, Key()] = ""
    """Key file of the ACME account whose HTTP-01 challenges HAProxy answers.

    Default: the oldest account next to `certificates`, with staging accounts last.
    """
    acme_thumbprint: Annotated[str, Key()] = ""
    """Thumbprint of that account, instead of `acme_account`."""
    hsts_max_age: Annotated[str, Key()] = ""
    """Send `Strict-Transport-Security` with this lifetime, such as `365d`. `0s` withdraws the policy."""
    hsts_include_subdomains: Annotated[bool, Key()] = False
    """Extend that policy to all subdomains."""
    retired_hosts: Annotated[tuple[str, ...], Key()] = ()
    """Host names whose certificate is no longer served once its file is gone."""

    def __post_init__(self) -> None:
        """Validate the values, which come from the operator."""
        for field in ("certificates", "acme_account"):
            if (path := getattr(self, field)) and not (path.startswith("/") and path.isprintable()):
                raise ConfigError(f"{field} {path!a:.80}: use an absolute path")
        if not self.listen:
            raise ConfigError('listen is empty: write it like [":443"]')
        check_values(self)
        if self.redirect_port is not None and not 1 <= self.redirect_port <= MAX_PORT:
            raise ConfigError(f"redirect_port: use a port from 1 to {MAX_PORT}")
        if self.hsts_max_age and not _HSTS_MAX_AGE.fullmatch(self.hsts_max_age):
            raise ConfigError(f'hsts_max_age {self.hsts_max_age!a:.60}: write it like "365d", "5m" or "0s"')
        for host in self.retired_hosts:
            if not _RETIRED_HOST.fullmatch(host):
                raise ConfigError(f"retired_hosts {host!a:.60}: use lower case, like old.example.com")
        _check_thumbprint(self.acme_thumbprint)
        self._check_combinations()

    def with_image_defaults(self) -> "HttpsSettings":
        """Return the settings for a container whose port 8443 is published as 443, unless `listen` is set."""
        if not isinstance(self.listen, Implied):
            return self
        redirect_port = self.redirect_port or (HTTPS_PORT if self.redirect else None)
        return replace(self, listen=(f":{IMAGE_HTTPS_PORT}",), redirect_port=redirect_port)

    def _check_combinations(self) -> None:
        if self.acme_thumbprint and self.acme_account:
            raise ConfigError("acme_account and acme_thumbprint are both given: choose one")
        if self.redirect_port is not None and not self.redirect:
            raise ConfigError("redirect_port has no effect with redirect = false: remove one of them")
        if self.hsts_include_subdomains and not self.hsts_max_age:
            raise ConfigError('hsts_include_subdomains needs hsts_max_age, such as "365d"')


class Https(Struct, frozen=True):
    """The values with which the template serves HTTPS.

    Raises:
        ConfigError: a value is not safe to write into haproxy.cfg.
    """

    settings: HttpsSettings
    crt_list: str  # the path of HAProxy's list of certificate files
    names: tuple[str, ...] = ()  # the host names and wildcards that the certificates cover
    thumbprint: str = ""  # of the ACME account; "" if there is no account
    challenge_map: str = ""  # the path of the map from tokens to responses; "" without automatic certificates
    automatic_hosts: tuple[str, ...] = ()  # the host names whose certificates gossip-lb orders
    redirects: Redirects = Redirects()

    def __post_init__(self) -> None:
        """Validate the values that were found on disk."""
        check_path("the list of certificates", self.crt_list, MAX_PATH)
        if self.challenge_map:
            check_path("the map of challenges", self.challenge_map, MAX_PATH)
        if "," in self.challenge_map:  # it would end the argument of HAProxy's converter
            raise ConfigError(f"acme_email cannot be used with {self.challenge_map}: remove the comma")
        _check_thumbprint(self.thumbprint)

    @property
    def binds(self) -> tuple[str, ...]:
        """The arguments of the ``bind`` lines."""
        # Without a certificate, HAProxy starts only with strict-sni.
        options = f"ssl crt-list {self.crt_list} alpn h2,http/1.1{'' if self.names else ' strict-sni'}"
        # The operator's options come last, so that they override ours.
        listen = (each.partition(" ") for each in self.settings.listen)
        return tuple(f"{address} {options} {extra}".rstrip() for address, _, extra in listen)

    def early_rules(self) -> Iterator[str]:
        """Yield the lines that precede `forwarding_rules`."""
        if self.automatic_hosts or self.redirects.automatic:
            yield f"http-request set-var({_SENT_HTTPS_VARIABLE}) bool(true) if {_SAYS_HTTPS}"

    def rules(self) -> Iterator[str]:
        """Yield the lines for ACME challenges, HSTS and the redirect. They follow `forwarding_rules`."""
        yield from self._challenge_rules()
        if max_age := _HSTS_MAX_AGE.fullmatch(self.settings.hsts_max_age):
            policy = f"max-age={int(max_age[1]) * _SECONDS[max_age[2]]}"
            if self.settings.hsts_include_subdomains:
                policy += "; includeSubDomains"
            # Unlike `http-response`, this rule also applies to HAProxy's own responses, such as a 503.
            yield f'http-after-response set-header {_HSTS_HEADER} "{policy}" if {{ ssl_fc }}'
        if self.settings.redirect:
            yield from self._redirect_rules()

    def _challenge_rules(self) -> Iterator[str]:
        respond = "http-request return status 200 content-type text/plain"
        is_challenge = f"path_beg {CHALLENGES}"
        if self.challenge_map:
            response = f"path,field(-1,/),map({self.challenge_map})"
            yield f'{respond} lf-string "%[{response}]" if {{ {is_challenge} }} {{ {response} -m found }}'
        if self.thumbprint:
            # The response repeats the token, so the pattern allows only the characters of a real token.
            yield (
                f'{respond} lf-string "%[path,field(-1,/)].{self.thumbprint}" '
                f"if {{ path_reg '^{CHALLENGES.replace('.', '[.]')}[-_A-Za-z0-9]+$' }}"
            )
        if hosts := _safe_names(self.automatic_hosts):
            # An application that received these requests could get a certificate for the host.
            yield from acl_lines(f"automatic_host {REQUEST_HOST} -m str", hosts)
            yield f"http-request return status 404 if {{ {is_challenge} }} automatic_host"
            was_replaced = f"{_SENT_HTTPS} !{_SAYS_HTTPS}"
            yield f"http-request set-var({UNLISTED_PROXY_VARIABLE}) src if {was_replaced} automatic_host"

    def _redirect_rules(self) -> Iterator[str]:
        if names := _safe_names(self.redirects.names):
            exceptions = _safe_names(self.redirects.exceptions)
            yield from acl_lines(_OWN_ACL, (name for name in names if name[0] != "*"))
            yield from acl_lines(_WILDCARD_ACL, (name.removeprefix("*.") for name in names if name[0] == "*"))
            yield from acl_lines(_EXCEPTION_ACL, exceptions)
            hosts = "has_certificate !wildcard_exception" if exceptions else "has_certificate"
            # The header also shows when a trusted proxy has received the request over HTTPS.
            yield self._redirect(hosts, unless=_SAYS_HTTPS)
        if automatic := _safe_names(self.redirects.automatic):
            yield from acl_lines(_AUTOMATIC_ACL, automatic)
            # Behind a proxy that is not listed as trusted, the site would redirect to itself.
            yield self._redirect("automatic_redirect", unless=_SENT_HTTPS)

    def _redirect(self, hosts: str, unless: str) -> str:
        first_address = self.settings.listen[0].split()[0]
        port = self.settings.redirect_port or int(first_address.rpartition(":")[2])
        suffix = "" if port == HTTPS_PORT else f":{port}"
        return (
            f"http-request redirect location https://%[{REQUEST_HOST}]{suffix}%[pathq] code 308 "
            f"if {hosts} !{{ ssl_fc }} !{unless} {{ path_beg / }} !{{ path_beg {CHALLENGES} }}"
        )


def redirects_in(config: bytes) -> Redirects:
    """Return the hosts that a generated haproxy.cfg redirects. That file is the only record of them."""

    def patterns(acl: str) -> tuple[str, ...]:
        lines = re.findall(rb"^[ \t]*acl %s (.*)$" % re.escape(acl).encode(), config, re.MULTILINE)
        return tuple(b" ".join(lines).decode(errors="replace").split())

    wildcards = (f"*.{parent}" for parent in patterns(_WILDCARD_ACL))
    return Redirects(
        names=(*patterns(_OWN_ACL), *wildcards),
        exceptions=patterns(_EXCEPTION_ACL),
        automatic=patterns(_AUTOMATIC_ACL),
    )


def _safe_names(names: Iterable[str]) -> list[str]:
    return sorted({name for name in names if _CERTIFICATE_NAME.fullmatch(name)})


def is_https_line(line: str) -> bool:
    """Return whether `line` is a frontend line that `Https` may have produced."""
    parts = (
        " crt-list ",
        " has_certificate ",
        " automatic_host ",
        " automatic_redirect ",
        " wildcard_exception ",
        _SENT_HTTPS_VARIABLE,
        "acme-challenge/",
        "X-Forwarded-",
        _HSTS_HEADER,
    )
    return any(part in line for part in parts)


def canonical_network(text: str) -> str:
    """Return the IP address or network `text` in CIDR notation.

    Raises:
        ValueError: `text` is neither an address nor a network.
    """
    try:
        # A scope, as in fe80::1%eth0, may contain any character.
        return str(ip_network("" if "%" in text else text))
    except ValueError:
        raise ValueError(f"{text!a:.60} is not an address or a network: write it like 10.0.0.0/8") from None


def check_networks(setting: str, networks: tuple[str, ...]) -> None:
    """Check that each of `networks` is an IP address or a network. An error names `setting`.

    Raises:
        ConfigError: an entry is invalid, or there are too many entries.
    """
    if len(networks) > MAX_TRUSTED_PROXIES:
        raise ConfigError(f"{setting}: {len(networks)} exceed the limit of {MAX_TRUSTED_PROXIES}")
    try:
        for network in networks:
            canonical_network(network)
    except ValueError as error:
        raise ConfigError(f"{setting}: {error}") from None


def _check_thumbprint(thumbprint: str) -> None:
    if thumbprint and not _THUMBPRINT.fullmatch(thumbprint):
        raise ConfigError(f"acme_thumbprint {thumbprint!a:.60}: expected 43 letters, digits, '_' or '-'")
