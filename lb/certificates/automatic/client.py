"""The process that talks to the certificate authority, for one `Request`. No other module imports `acme`.

The daemon thus never has the library and its dependencies in memory. The process writes
no file. It exits as soon as its standard input is closed, so it never outlives gossip-lb.
"""

import os
import sys
import threading
import time
from contextlib import suppress
from datetime import datetime, timedelta
from http import HTTPStatus
from typing import Any, NoReturn

import msgspec
import requests
from acme import challenges, crypto_util, errors
from acme import messages as acme_messages
from acme.client import ClientNetwork, ClientV2
from cryptography import x509
from josepy.json_util import encode_b64jose, field
from josepy.jwa import ES256
from josepy.jwk import JWK

from gossip.errors import ConfigError
from lb.certificates.automatic.account import read_eab_key
from lb.certificates.automatic.messages import (
    MAX_MESSAGE_BYTES,
    AccountEnded,
    CertificateIssued,
    CertificateTooLong,
    ChallengeReceived,
    Failed,
    OrderCreated,
    RenewalChecked,
    Request,
    Step,
    ValidationPassed,
)
from lb.certificates.automatic.scheduler import Failure, Order
from lb.certificates.automatic.settings import EAB_KEY_SOURCES

REQUEST_TIMEOUT = 20
POLL_TIMEOUT = timedelta(seconds=90)
"""How long a validation or a finalization may take. The next attempt resumes a slower order."""
OVERDUE_POLL_TIMEOUT = timedelta(seconds=10)
MAX_NONCE_ATTEMPTS = 15
"""The library sends a request twice in each attempt."""
POLL_INTERVAL = 1.0
_VALIDATION_ADVICE = "check the DNS record of the name, and that port 80 is open"
_NOT_FINALIZED = (acme_messages.STATUS_PENDING, acme_messages.STATUS_READY)
_RESUMABLE = (*_NOT_FINALIZED, acme_messages.STATUS_PROCESSING, acme_messages.STATUS_VALID)
_ENDED = ("deactivated", "revoked")
_BINDING_PROBLEMS = ("externalAccountRequired", "unauthorized", "malformed")
_REJECTIONS = (HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)


class AttemptError(Exception):
    """An attempt has failed for a reason that is already known."""

    def __init__(self, kind: str, reason: str) -> None:
        super().__init__(reason)
        self.failure = Failure(kind, reason)


class ValidationError(AttemptError):
    """The authority has tried to validate the name, and has failed."""


class NewOrder(acme_messages.NewOrder):
    """The request for an order, with the field of RFC 9773 that the library lacks."""

    replaces: str | None = field("replaces", omitempty=True)


class Parent:
    """The pipes to gossip-lb."""

    def __init__(self) -> None:
        self.request = msgspec.json.decode(sys.stdin.buffer.readline(), type=Request)
        self._confirmed = threading.Semaphore(0)
        threading.Thread(target=self._read_confirmations, daemon=True).start()

    def report(self, step: Step) -> None:
        """Send `step`, and wait until gossip-lb has processed it."""
        sys.stdout.buffer.write(msgspec.json.encode(step) + b"\n")
        sys.stdout.buffer.flush()
        self._confirmed.acquire()

    def _read_confirmations(self) -> None:
        while os.read(sys.stdin.fileno(), 1):
            self._confirmed.release()
        os._exit(0)


class Network(ClientNetwork):
    """Retries rejected nonces more often than the library does, and remembers the last response."""

    def __init__(self, request: Request) -> None:
        self.account_key = JWK.load(request.account_key.encode())
        verify: Any = request.settings.ca_file or True  # requests also accepts a path
        super().__init__(
            self.account_key,
            alg=ES256,
            verify_ssl=verify,
            user_agent="gossip-lb",
            timeout=REQUEST_TIMEOUT,
        )
        self.last_response = requests.Response()
        self.session.hooks["response"].append(self._remember)

    def _remember(self, response: requests.Response, **_options: object) -> None:
        self.last_response = response

    def post(self, *args: Any, **kwargs: Any) -> requests.Response:  # noqa: ANN401 - the library's signature
        """Send a signed request."""
        for _ in range(MAX_NONCE_ATTEMPTS - 1):
            try:
                return super().post(*args, **kwargs)
            except acme_messages.Error as error:
                if error.code != "badNonce":
                    raise
        return super().post(*args, **kwargs)

    @property
    def is_told_to_wait(self) -> bool:
        """Whether the last response says that the authority accepts no such request at present."""
        waits = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
        return self.last_response.status_code in waits

    def is_rejected(self, error: Exception) -> bool:
        """Return whether the last request, which has raised `error`, would fail again if it were repeated."""
        is_bad_nonce = isinstance(error, acme_messages.Error) and error.code == "badNonce"
        return not is_bad_nonce and self.last_response.status_code in _REJECTIONS

    def retry_after(self) -> float:
        """Return the seconds for which the last response tells the client to wait after an error."""
        if not self.is_told_to_wait:
            return 0.0
        try:
            return ClientV2.retry_after(self.last_response, 0).timestamp() - time.time()
        except (OverflowError, ValueError):
            return 0.0


class Account:
    """Finds the account of the key, or creates it."""

    def __init__(self, parent: Parent, client: ClientV2, network: Network) -> None:
        self._parent, self._client, self._network = parent, client, network
        self._settings = parent.request.settings

    def log_in(self) -> None:
        """Make the network sign its requests as the account."""
        if self._find():
            return
        registration = acme_messages.NewRegistration.from_data(
            email=self._settings.email, external_account_binding=self._binding(), terms_of_service_agreed=True
        )
        try:
            self._register(registration)
        except acme_messages.Error as error:
            if self._network.is_told_to_wait:
                raise
            time.sleep(POLL_INTERVAL)  # the order of another name may be creating the account
            if not self._find():
                raise self._with_advice(error) from None

    def update_contact(self) -> None:
        """Give the account the configured email address, unless it has that address. Call `log_in` first."""
        account = self._network.account
        wanted = acme_messages.Registration.from_data(email=self._settings.email)
        assert account is not None, "not logged in"
        if account.body.emails != wanted.emails:
            self._network.post(account.uri, wanted, new_nonce_url=self._client.directory["newNonce"])

    def _binding(self) -> dict[str, Any] | None:
        if not self._settings.eab_kid:
            return None
        public_key, key = self._network.account_key.public_key(), read_eab_key(self._settings)
        return acme_messages.ExternalAccountBinding.from_data(
            public_key, self._settings.eab_kid, key, self._client.directory
        )

    def _find(self) -> bool:
        """Use the account if it exists, and return whether it does."""
        try:
            self._register(acme_messages.NewRegistration(only_return_existing=True))
        except acme_messages.Error as error:
            if error.code == "unauthorized":
                self._end(_problem_text(error))
            if not self._network.is_rejected(error):
                raise
            return False
        return True

    def _register(self, registration: acme_messages.NewRegistration) -> None:
        try:
            self._client.new_account(registration)
        except errors.ConflictError as existing:
            body = acme_messages.Registration()
            with suppress(ValueError):  # the response may be empty
                found = self._network.last_response.json()
                body = acme_messages.Registration(contact=found.get("contact") or ())
                if found.get("status") in _ENDED:
                    self._end(f"it is {found['status']}")
            self._network.account = acme_messages.RegistrationResource(uri=existing.location, body=body)

    def _end(self, reason: str) -> NoReturn:
        self._parent.report(AccountEnded())
        raise AttemptError("unauthorized", f"the account has ended, so a new one is created: {reason}")

    def _with_advice(self, error: acme_messages.Error) -> Exception:
        """Return `error`, with the settings to check if it concerns the external account binding."""
        is_required = error.code == "externalAccountRequired" or self._client.external_account_required()
        if error.code not in _BINDING_PROBLEMS:
            return error
        if self._settings.eab_kid:
            advice = f"the authority rejects the account binding: check acme_eab_kid, and {EAB_KEY_SOURCES}"
        elif is_required:
            advice = f"the authority needs an account binding: set acme_eab_kid, and {EAB_KEY_SOURCES}"
        else:
            return error
        return AttemptError(error.code, f"{advice} ({_problem_text(error)})")


class Session:
    """The conversation with the authority."""

    def __init__(self, parent: Parent, network: Network) -> None:
        self._parent, self._network = parent, network
        self._request = parent.request
        self._client = ClientV2(
            ClientV2.get_directory(self._request.settings.directory_url, network), network
        )

    def run(self) -> None:
        """Do what the request asks for. A new certificate gets its renewal information at once."""
        chain = self._request.chain
        account = Account(self._parent, self._client, self._network)
        if self._request.is_account_update:
            account.log_in()
            account.update_contact()
            return
        if self._request.order is not None:
            account.log_in()
            with suppress(errors.Error):  # a rejected address must not let the certificate expire
                account.update_contact()
            chain = self._obtain(self._request.order)
            self._report_certificate(chain)
        suggested, check_at = self._client.renewal_time(chain.encode())
        renew_at = None if suggested is None else suggested.timestamp()
        self._parent.report(RenewalChecked(renew_at, check_at.timestamp() - time.time()))

    def _report_certificate(self, chain: str) -> None:
        issued = CertificateIssued(chain)
        if len(msgspec.json.encode(issued)) >= MAX_MESSAGE_BYTES:
            self._parent.report(CertificateTooLong())
            raise AttemptError("client", f"the authority's response is longer than {MAX_MESSAGE_BYTES} bytes")
        self._parent.report(issued)

    def _obtain(self, stored: Order) -> str:
        """Return the certificate chain of the stored order, or else of a new order."""
        csr = crypto_util.make_csr(stored.key.encode(), [self._request.host])
        if self._request.is_overdue:
            chain = self._resume_overdue(stored.url, csr)
        else:
            chain = self._resume(stored.url, csr, POLL_TIMEOUT) if stored.url else None
        if chain is not None:
            return chain
        response = self._create_order()
        url = response.headers["Location"]
        self._parent.report(OrderCreated(url))
        return self._complete(url, acme_messages.Order.from_json(response.json()), csr, POLL_TIMEOUT)

    def _create_order(self) -> requests.Response:
        name = acme_messages.Identifier(typ=acme_messages.IDENTIFIER_FQDN, value=self._request.host)
        url = self._client.directory["newOrder"]
        if replaces := self._replaced_certificate():
            try:
                return self._post(url, NewOrder(identifiers=[name], replaces=replaces))
            except errors.Error:  # the certificate may belong to another account, or be replaced already
                if self._network.is_told_to_wait:
                    raise
        return self._post(url, NewOrder(identifiers=[name]))

    def _replaced_certificate(self) -> str | None:
        """Return the current certificate's identifier (RFC 9773), if the authority knows such identifiers."""
        if not self._request.chain or not hasattr(self._client.directory, "renewalInfo"):
            return None
        leaf = x509.load_pem_x509_certificate(self._request.chain.encode())
        try:
            issuer = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
        except x509.ExtensionNotFound:
            return None
        serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)
        return f"{encode_b64jose(issuer.key_identifier or b'')}.{encode_b64jose(serial)}"

    def _resume(self, url: str, csr: bytes, timeout: timedelta) -> str | None:
        """Return the order's chain, or None if the order has failed or the authority no longer has it."""
        try:
            body = self._fetch_order(url)
        except (acme_messages.Error, errors.ClientError) as error:
            if not self._network.is_rejected(error):
                raise
            return None
        if body.status == acme_messages.STATUS_PENDING and self._has_failed_validation(body):
            self._invalidate(url)  # it stays pending, but the authority may never validate it again
            return None
        return self._complete(url, body, csr, timeout) if body.status in _RESUMABLE else None

    def _has_failed_validation(self, order: acme_messages.Order) -> bool:
        return any(_validation_error(self._fetch_authorization(uri)) for uri in order.authorizations)

    def _resume_overdue(self, url: str, csr: bytes) -> str | None:
        """Give the order a last try, because its certificate may exist. Return None to replace the order."""
        try:
            return self._resume(url, csr, OVERDUE_POLL_TIMEOUT)
        except Exception as error:
            if isinstance(error, ValidationError) or self._network.is_told_to_wait:
                raise
        self._invalidate(url)
        return None

    def _invalidate(self, url: str) -> None:
        """Try to make an unfinalized order invalid. The authority would return it as the new order."""
        with suppress(Exception):
            body = self._fetch_order(url)
            if body.status in _NOT_FINALIZED:
                for uri in body.authorizations:
                    self._post(uri, acme_messages.UpdateAuthorization(status="deactivated"))

    def _complete(self, url: str, body: acme_messages.Order, csr: bytes, timeout: timedelta) -> str:
        """Take the steps that the order at `url` lacks, and return its certificate chain."""
        order = acme_messages.OrderResource(body=body, uri=url, authorizations=[], csr_pem=csr)
        if body.status == acme_messages.STATUS_PENDING:
            for uri in body.authorizations:
                self._validate(uri, timeout)
        self._parent.report(ValidationPassed())
        if body.status in _NOT_FINALIZED:
            order = self._client.begin_finalization(order)
        return str(self._client.poll_finalization(order, _deadline(timeout)).fullchain_pem)

    def _validate(self, url: str, timeout: timedelta) -> None:
        """Answer the challenge of the authorization at `url`, and wait until the authorization is valid."""
        authorization = self._fetch_authorization(url)
        deadline = time.monotonic() + timeout.total_seconds()
        with suppress(requests.ReadTimeout):  # Caddy responds only when its own request has ended
            self._answer(authorization)
            while time.monotonic() < deadline:
                authorization = self._fetch_authorization(url)
                if authorization.status == acme_messages.STATUS_VALID:
                    return
                if error := _validation_error(authorization):
                    raise error
                time.sleep(POLL_INTERVAL)
        raise AttemptError("timeout", f"the authority did not finish the validation ({_VALIDATION_ADVICE})")

    def _fetch_authorization(self, url: str) -> acme_messages.Authorization:
        found: acme_messages.Authorization = acme_messages.Authorization.from_json(self._post(url).json())
        return found

    def _fetch_order(self, url: str) -> acme_messages.Order:
        order: acme_messages.Order = acme_messages.Order.from_json(self._post(url).json())
        return order

    def _post(self, url: str, body: acme_messages.ResourceBody | None = None) -> requests.Response:
        """Send a signed request. Without a body, the request only reads `url`."""
        return self._network.post(url, body, new_nonce_url=self._client.directory["newNonce"])

    def _answer(self, authorization: acme_messages.Authorization) -> None:
        if authorization.status != acme_messages.STATUS_PENDING:
            return
        offered = [each for each in authorization.challenges if isinstance(each.chall, challenges.HTTP01)]
        if not offered:
            raise errors.Error("the authority offers no HTTP-01 challenge")
        response, key_authorization = offered[0].response_and_validation(self._network.account_key)
        is_answered = offered[0].status != acme_messages.STATUS_PENDING  # by an earlier attempt
        if not is_answered or offered[0].error is not None:
            self._parent.report(ChallengeReceived(key_authorization))
            self._client.answer_challenge(offered[0], response)


def _validation_error(authorization: acme_messages.Authorization) -> ValidationError | None:
    """Return why the validation has failed. The authorization may stay pending (RFC 8555, section 8.2)."""
    failed = f"the validation has failed ({_VALIDATION_ADVICE})"
    for challenge in authorization.challenges or ():
        if challenge.error is not None and challenge.status != acme_messages.STATUS_VALID:
            kind, text = challenge.error.code or "rejected", _problem_text(challenge.error)
            return ValidationError(kind, text if kind == "caa" else f"{failed}: {text}")
    return None if authorization.status in _RESUMABLE else ValidationError("rejected", failed)


def describe(error: Exception, request: Request, response: requests.Response) -> Failure:
    """Return the reason for `error`, in the authority's own words where it has given any."""
    url = request.settings.directory_url
    problem = error.error if isinstance(error, errors.IssuanceError) else error
    if isinstance(problem, acme_messages.Error):
        return Failure(problem.code or "rejected", _problem_text(problem))
    if isinstance(error, requests.Timeout):
        return Failure("timeout", f"{url} did not respond within {REQUEST_TIMEOUT} s")
    if isinstance(error, errors.TimeoutError):
        return Failure("timeout", f"the authority did not finish the order within {POLL_TIMEOUT.seconds} s")
    if isinstance(error, requests.ConnectionError):
        advice = "; check acme_ca_file" if isinstance(error, requests.exceptions.SSLError) else ""
        return Failure("unreachable", f"cannot connect to {url}: {_root_cause(error)}{advice}")
    if response.status_code and not response.ok:
        return Failure("rejected", f"{response.url} responded with {response.status_code} {response.reason}")
    return Failure("unexpected", f"cannot use {url}: {type(error).__name__}: {error}")


def _problem_text(problem: acme_messages.Error) -> str:
    return problem.detail or problem.description or str(problem.typ)


def _root_cause(error: BaseException) -> str:
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return getattr(error, "strerror", None) or str(error)


def _deadline(timeout: timedelta) -> datetime:
    return datetime.now() + timeout  # noqa: DTZ005, TID251 - the library compares with local time


def main() -> None:
    """Serve one request."""
    parent = Parent()
    network = Network(parent.request)
    try:
        Session(parent, network).run()
    except AttemptError as error:
        parent.report(Failed(error.failure))
    except ConfigError as error:  # from `read_eab_key`
        parent.report(Failed(Failure("binding", str(error))))
    except Exception as error:
        parent.report(Failed(describe(error, parent.request, network.last_response), network.retry_after()))


if __name__ == "__main__":
    with suppress(BrokenPipeError, KeyboardInterrupt):
        main()
