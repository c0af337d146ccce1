"""An ACME authority (RFC 8555) that is as strict as Let's Encrypt, where Pebble is lenient.

It runs in the test's process, and serves HTTPS on a loopback address. It verifies signatures and nonces, and:

- enforces the rate limits of `authority_limits`, with ``Retry-After``;
- returns an account's unfinished order again, instead of creating another order for the same name;
- offers renewal information, and checks ``replaces`` (RFC 9773);
- rejects example addresses, and the key of an account that has ended;
- can require an external account binding.

An order has one name, so one object stands for the order, its authorization and its HTTP-01 challenge.
"""

import json
import secrets
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from math import ceil
from pathlib import Path
from typing import NamedTuple

from acme.jws import JWS
from cryptography import x509
from josepy import JWK, JWKOct, decode_b64jose, encode_b64jose

from tests.support.authority_limits import DAY, HOUR, AuthorityLimits, RateLimitedError
from tests.support.certificates import INTERMEDIATE_CA, ROOT_CA, certify, issue
from tests.support.isolation import free_block

RENEWAL_INFO_INTERVAL = 5 * HOUR
"""Differs from the default of the client, so that a test sees which of the two applies."""
_FORBIDDEN_CONTACTS = ("@example.com", "@example.net", "@example.org")
_DIRECTORY = {
    "newNonce": "nonce",
    "newAccount": "new-account",
    "newOrder": "new-order",
    "renewalInfo": "renewal-info",
}


class ProblemError(Exception):
    """An error response. `kind` is an ACME error type such as ``badNonce``."""

    def __init__(self, status: int, kind: str, detail: str, retry_after: float | str = 0) -> None:
        super().__init__(detail)
        self.status, self.retry_after = status, retry_after
        self.document = {"type": f"urn:ietf:params:acme:error:{kind}", "detail": detail, "status": status}


class Response(NamedTuple):
    body: dict | bytes
    status: int = 200
    headers: dict[str, str] = {}  # noqa: RUF012 - never changed


@dataclass
class Account:
    key: JWK
    status: str = "valid"
    contact: list[str] = field(default_factory=list)

    @property
    def thumbprint(self) -> str:
        return encode_b64jose(self.key.thumbprint())


@dataclass
class Order:
    account: Account
    name: str
    replaces: str | None
    token: str = field(default_factory=secrets.token_urlsafe)  # also identifies the order in its URLs
    status: str = "pending"
    authorization: str = "pending"
    error: dict | None = None  # why the validation has failed
    chain: bytes = b""
    is_revoked: bool = False

    @property
    def leaf(self) -> x509.Certificate:
        return x509.load_pem_x509_certificate(self.chain)

    def has_certificate(self, identifier: str) -> bool:
        """Return whether `identifier` (RFC 9773, section 4.1) names this order's certificate."""
        if not self.chain:
            return False
        key_id, serial = map(decode_b64jose, identifier.split("."))
        issuer = self.leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
        return (key_id, int.from_bytes(serial, signed=True)) == (
            issuer.key_identifier,
            self.leaf.serial_number,
        )


class StrictAuthority:
    """The state of the authority, and its response to each request.

    Attributes:
        fetch: takes a host name and a path, and returns the body that a validation gets. May raise OSError.
        before: is called with each request's resource, such as ``new-order``. May raise `ProblemError`.
        bindings: the keys of external accounts by key ID. Each works once. None if no binding is required.
        hangs: "validation" or "finalization" if the first order never gets beyond that step.
        revokes: how many of the first certificates are revoked as soon as they are issued.
        failed_challenge: the status of a failed challenge, if its order is to stay pending as with Caddy.
        requests: the resource of each request so far.
    """

    def __init__(self, base: str, ca_file: Path) -> None:
        self.base, self.url, self.ca_file = base, f"{base}/directory", ca_file
        self.fetch: Callable[[str, str], str] = lambda _name, _path: ""
        self.before: Callable[[str], object] = lambda _resource: None
        self.bindings: dict[str, bytes] | None = None
        self.hangs, self.revokes = "", 0
        self.failed_challenge: str | None = None
        self.has_renewal_info = True
        self.limits = AuthorityLimits()
        self.accounts: dict[str, Account] = {}  # by URL
        self.orders: list[Order] = []
        self.requests: list[str] = []
        self._nonces: set[str] = set()
        self._lock = threading.Lock()

    @property
    def issued(self) -> list[Order]:
        """The orders that have a certificate."""
        return [order for order in self.orders if order.chain]

    @property
    def failed_validations(self) -> int:
        return sum(order.error is not None for order in self.orders)

    def add_order(self, account_key: JWK, name: str) -> Order:
        """Create an order without a request, and its account if that does not exist."""
        account = self.accounts.setdefault(self._account_url(account_key), Account(account_key))
        self.orders.append(Order(account, name, None))
        return self.orders[-1]

    def end_accounts(self, status: str = "deactivated") -> None:
        """End all accounts that exist now."""
        with self._lock:
            for account in self.accounts.values():
                account.status = status

    def respond(self, path: str, body: bytes, address: str) -> Response:
        """Return the response to a request of the client at `address`."""
        resource, _, argument = path[1:].partition("/")
        try:
            self.before(resource)
            with self._lock:
                response = self._route(resource, argument, body, address)
        except RateLimitedError as error:
            response = _describe_problem(ProblemError(429, "rateLimited", str(error), error.retry_after))
        except ProblemError as problem:
            response = _describe_problem(problem)
        self.requests.append(resource)
        self._nonces.add(nonce := secrets.token_urlsafe())
        headers = {"Content-Type": "application/json", "Replay-Nonce": nonce, **response.headers}
        return response._replace(headers=headers)

    def _route(self, resource: str, argument: str, body: bytes, address: str) -> Response:
        if resource == "directory":
            return self._directory()
        if resource == "nonce":
            return Response(b"")
        if resource == "renewal-info":
            return self._renewal_info(argument)
        message = JWS.json_loads(body)
        header = message.signature.combined
        payload = json.loads(message.payload or "{}")
        if resource == "new-account":
            self._verify(message, header.jwk, resource)
            return self._new_account(header.jwk, payload, address)
        account = self.accounts.get(header.kid)
        if account is None:
            raise ProblemError(400, "accountDoesNotExist", f"no account {header.kid}")
        self._verify(message, account.key, f"{resource}/{argument}".rstrip("/"))
        _require_valid(account)
        if resource == "account":
            account.contact = _checked_contact(payload)
            return Response({"status": account.status, "contact": account.contact})
        if resource == "new-order":
            return self._new_order(account, payload)
        order = next(
            (each for each in self.orders if (each.token, each.account) == (argument, account)), None
        )
        if order is None:
            raise ProblemError(404, "malformed", "this account has no such order")
        handlers = {
            "order": self._order,
            "authorization": self._authorization,
            "challenge": self._challenge,
            "finalize": self._finalize,
            "certificate": self._certificate,
        }
        return handlers[resource](order, payload)

    def _verify(self, message: JWS, key: JWK, path: str) -> None:
        header = message.signature.combined
        if not message.verify(key) or header.url != f"{self.base}/{path}":
            raise ProblemError(400, "malformed", "the signature or its URL is wrong")
        nonce = encode_b64jose(header.nonce)
        if nonce not in self._nonces:
            raise ProblemError(400, "badNonce", "the nonce is unknown, or has been used")
        self._nonces.remove(nonce)

    def _directory(self) -> Response:
        urls = {name: f"{self.base}/{resource}" for name, resource in _DIRECTORY.items()}
        if not self.has_renewal_info:
            del urls["renewalInfo"]
        return Response({**urls, "meta": {"externalAccountRequired": self.bindings is not None}})

    def _new_account(self, key: JWK, payload: dict, address: str) -> Response:
        url = self._account_url(key)
        if (existing := self.accounts.get(url)) is not None:
            if "externalAccountBinding" in payload:
                raise ProblemError(400, "malformed", "the binding is used up")
            # Let's Encrypt rejects the key of an account that has ended. RFC 8555 also allows its status.
            if existing.status != "revoked":
                _require_valid(existing)
            return Response({"status": existing.status, "contact": existing.contact}, 200, {"Location": url})
        if payload.get("onlyReturnExisting"):
            raise ProblemError(400, "accountDoesNotExist", "no account has this key")
        if not payload.get("termsOfServiceAgreed"):
            raise ProblemError(400, "malformed", "the terms of service are not accepted")
        contact = _checked_contact(payload)
        if self.bindings is not None:
            self._use_binding(key, payload.get("externalAccountBinding"))
        self.limits.new_account(address, time.time())
        self.accounts[url] = Account(key, contact=contact)
        return Response({"status": "valid", "contact": contact}, 201, {"Location": url})

    def _use_binding(self, key: JWK, encoded: dict | None) -> None:
        if encoded is None:
            raise ProblemError(400, "externalAccountRequired", "a binding is required")
        binding = JWS.from_json(encoded)
        key_id = binding.signature.combined.kid
        is_signed = key_id in self.bindings and binding.verify(JWKOct(key=self.bindings[key_id]))
        if not is_signed or JWK.json_loads(binding.payload) != key:
            raise ProblemError(403, "unauthorized", "the binding is invalid")
        del self.bindings[key_id]

    def _new_order(self, account: Account, payload: dict) -> Response:
        (name,) = (identifier["value"] for identifier in payload["identifiers"])
        unfinished = (each for each in self.orders if each.status in ("pending", "ready"))
        order = next((each for each in unfinished if (each.account, each.name) == (account, name)), None)
        if order is None:
            order = Order(account, name, payload.get("replaces"))
            if order.replaces:
                self._check_replacement(order)
            self.limits.new_order(account.thumbprint, name, time.time(), is_replacement=bool(order.replaces))
            self.orders.append(order)
        return Response(self._order(order, {}).body, 201, {"Location": self._url_of("order", order)})

    def _check_replacement(self, order: Order) -> None:
        replaced = self._order_with(order.replaces)
        if (replaced.account, replaced.name) != (order.account, order.name):
            raise ProblemError(403, "unauthorized", "this account has not ordered that certificate")
        if any(each.replaces == order.replaces and each.status != "invalid" for each in self.orders):
            raise ProblemError(409, "alreadyReplaced", "another order replaces that certificate")

    def _order_with(self, certificate: str) -> Order:
        order = next((each for each in self.orders if each.has_certificate(certificate)), None)
        if order is None:
            raise ProblemError(404, "malformed", "no such certificate")
        return order

    def _order(self, order: Order, _payload: dict) -> Response:
        body = {
            "status": order.status,
            "identifiers": [{"type": "dns", "value": order.name}],
            "authorizations": [self._url_of("authorization", order)],
            "finalize": self._url_of("finalize", order),
        }
        if order.chain:
            body["certificate"] = self._url_of("certificate", order)
        return Response(body)

    def _authorization(self, order: Order, payload: dict) -> Response:
        if payload.get("status") == "deactivated":
            order.status, order.authorization = "invalid", "deactivated"
        identifier, challenge = {"type": "dns", "value": order.name}, self._describe_challenge(order)
        return Response({"status": order.authorization, "identifier": identifier, "challenges": [challenge]})

    def _challenge(self, order: Order, _payload: dict) -> Response:
        if order.status == "pending" and not self._is_hung(order, "validation"):
            self._validate(order)
        link = f'<{self._url_of("authorization", order)}>;rel="up"'
        return Response(self._describe_challenge(order), 200, {"Link": link})

    def _describe_challenge(self, order: Order) -> dict:
        status = "invalid" if order.status == "invalid" else order.authorization
        if order.error and self.failed_challenge:
            status = self.failed_challenge
        body = {"type": "http-01", "url": self._url_of("challenge", order), "token": order.token}
        return body | {"status": status} | ({"error": order.error} if order.error else {})

    def _validate(self, order: Order) -> None:
        account = order.account.thumbprint
        try:
            received = self.fetch(order.name, f"/.well-known/acme-challenge/{order.token}").strip()
        except OSError as error:
            order.error = ProblemError(400, "connection", f"{order.name}: {error}").document
        else:
            if received != f"{order.token}.{account}":
                order.error = ProblemError(403, "unauthorized", f"{order.name}: invalid response").document
        if order.error:
            order.status = order.authorization = "pending" if self.failed_challenge else "invalid"
            self.limits.validation_failed(account, order.name, time.time())
        else:
            order.status, order.authorization = "ready", "valid"
            self.limits.validation_passed(account, order.name)

    def _finalize(self, order: Order, payload: dict) -> Response:
        if order.status != "ready":
            raise ProblemError(403, "orderNotReady", f"the order is {order.status}")
        request = x509.load_der_x509_csr(decode_b64jose(payload["csr"]))
        names = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        if not request.is_signature_valid or names.get_values_for_type(x509.DNSName) != [order.name]:
            raise ProblemError(400, "badCSR", "the request does not match the order")
        order.status = "processing"
        if not self._is_hung(order, "finalization"):
            self.complete(order, request.public_key())
        return self._order(order, {})

    def complete(self, order: Order, public_key) -> None:
        """Issue the certificate of `order`, as if a client with that key had finalized the order."""
        order.is_revoked = len(self.issued) < self.revokes
        order.chain = certify(order.name, public_key) + INTERMEDIATE_CA.chain
        order.status, order.authorization = "valid", "valid"
        self.limits.certificate_issued(order.name, time.time())

    def _certificate(self, order: Order, _payload: dict) -> Response:
        return Response(order.chain, 200, {"Content-Type": "application/pem-certificate-chain"})

    def _renewal_info(self, certificate: str) -> Response:
        order = self._order_with(certificate)
        start, end = order.leaf.not_valid_before_utc.timestamp(), order.leaf.not_valid_after_utc.timestamp()
        middle = time.time() - 2 * DAY if order.is_revoked else start + (end - start) * 2 / 3
        window = {"start": _rfc3339(middle - DAY), "end": _rfc3339(middle + DAY)}
        return Response({"suggestedWindow": window}, 200, {"Retry-After": str(int(RENEWAL_INFO_INTERVAL))})

    def _is_hung(self, order: Order, step: str) -> bool:
        return self.hangs == step and order is self.orders[0]

    def _account_url(self, key: JWK) -> str:
        return f"{self.base}/account/{Account(key).thumbprint}"

    def _url_of(self, resource: str, order: Order) -> str:
        return f"{self.base}/{resource}/{order.token}"


def _checked_contact(payload: dict) -> list[str]:
    contact = payload.get("contact", [])
    if any(each.endswith(_FORBIDDEN_CONTACTS) for each in contact):
        raise ProblemError(400, "invalidContact", "the contact address has a forbidden domain")
    return contact


def _require_valid(account: Account) -> None:
    if account.status != "valid":
        raise ProblemError(403, "unauthorized", f"the account is {account.status}")


def _describe_problem(problem: ProblemError) -> Response:
    headers = {"Content-Type": "application/problem+json"}
    if isinstance(problem.retry_after, str):
        headers["Retry-After"] = problem.retry_after
    elif problem.retry_after:
        headers["Retry-After"] = str(ceil(problem.retry_after))
    return Response(problem.document, problem.status, headers)


def _rfc3339(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle_request(self) -> None:
        received = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body, status, headers = self.server.authority.respond(self.path, received, self.client_address[0])
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(content))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_POST = handle_request  # noqa: N815 - the names that http.server calls


@contextmanager
def strict_authority(directory: Path) -> Iterator[StrictAuthority]:
    """Run an authority whose files are in `directory`. `ROOT_CA` verifies it, and what it issues."""
    address = f"{free_block()}.1"
    own, ca_file = directory / "authority.pem", directory / "authority-root.pem"
    own.write_bytes(issue(address).combined)
    ca_file.write_bytes(ROOT_CA.pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(own)
    with ThreadingHTTPServer((address, 0), _Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        server.authority = StrictAuthority(f"https://{address}:{server.server_port}", ca_file)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server.authority
        finally:
            server.shutdown()
