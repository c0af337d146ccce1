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
from typing import Any

import msgspec
import requests
from acme import challenges, crypto_util, errors
from acme import messages as acme_messages
from acme.client import ClientNetwork, ClientV2
from josepy.jwa import ES256
from josepy.jwk import JWK

from lb.certificates.automatic.messages import (
    CertificateIssued,
    ChallengeReceived,
    Failed,
    OrderCreated,
    RenewalChecked,
    Request,
    Step,
    ValidationPassed,
)
from lb.certificates.automatic.scheduler import Failure, Order

REQUEST_TIMEOUT = 20
POLL_TIMEOUT = timedelta(seconds=90)
"""How long a validation or a finalization may take. The next attempt resumes a slower order."""
MAX_NONCE_ATTEMPTS = 15
"""The library sends a request twice in each attempt."""
REGISTRATION_RETRY_DELAY = 1.0
_RESUMABLE = (
    *(acme_messages.STATUS_PENDING, acme_messages.STATUS_READY),
    *(acme_messages.STATUS_PROCESSING, acme_messages.STATUS_VALID),
)
_ORDER_IS_GONE = (HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)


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

    def retry_after(self) -> float:
        """Return the seconds for which the last response tells the client to wait after an error."""
        if self.last_response.status_code not in (
            HTTPStatus.TOO_MANY_REQUESTS,
            HTTPStatus.SERVICE_UNAVAILABLE,
        ):
            return 0.0
        try:
            return ClientV2.retry_after(self.last_response, 0).timestamp() - time.time()
        except (OverflowError, ValueError):
            return 0.0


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
        if self._request.order is not None:
            self._register()
            chain = self._complete(self._request.order)
            self._parent.report(CertificateIssued(chain))
        suggested, check_at = self._client.renewal_time(chain.encode())
        renew_at = None if suggested is None else suggested.timestamp()
        self._parent.report(RenewalChecked(renew_at, check_at.timestamp() - time.time()))

    def _register(self) -> None:
        try:
            self._find_or_create_account()
        except acme_messages.Error as error:
            if error.code != "serverInternal":
                raise
            time.sleep(REGISTRATION_RETRY_DELAY)  # the order of another name may be creating the account
            self._find_or_create_account()

    def _find_or_create_account(self) -> None:
        email = self._request.settings.email
        try:
            self._client.new_account(
                acme_messages.NewRegistration.from_data(email=email, terms_of_service_agreed=True)
            )
        except errors.ConflictError as existing:
            body = acme_messages.Registration()
            self._network.account = acme_messages.RegistrationResource(uri=existing.location, body=body)

    def _complete(self, stored: Order) -> str:
        """Return the certificate chain of the order."""
        csr = crypto_util.make_csr(stored.key.encode(), [self._request.host])
        order = self._resume(stored.url, csr) if stored.url else None
        if order is None:
            order = self._client.new_order(csr)
            self._parent.report(OrderCreated(order.uri))
        if order.body.status == acme_messages.STATUS_PENDING:
            for authorization in order.authorizations:
                self._answer(authorization.body)
            order = self._client.poll_authorizations(order, _deadline())
        self._parent.report(ValidationPassed())
        if order.body.status in (acme_messages.STATUS_PENDING, acme_messages.STATUS_READY):
            order = self._client.begin_finalization(order)
        return str(self._client.poll_finalization(order, _deadline()).fullchain_pem)

    def _resume(self, url: str, csr: bytes) -> acme_messages.OrderResource | None:
        """Return the order at `url`, or None if the order has failed or the authority no longer has it."""
        try:
            body = acme_messages.Order.from_json(self._fetch(url))
        except (acme_messages.Error, errors.ClientError) as error:
            is_bad_nonce = isinstance(error, acme_messages.Error) and error.code == "badNonce"
            if is_bad_nonce or self._network.last_response.status_code not in _ORDER_IS_GONE:
                raise
            return None
        if body.status not in _RESUMABLE:
            return None
        pending = body.authorizations if body.status == acme_messages.STATUS_PENDING else ()
        authorizations = [
            acme_messages.AuthorizationResource(
                body=acme_messages.Authorization.from_json(self._fetch(uri)), uri=uri
            )
            for uri in pending
        ]
        return acme_messages.OrderResource(body=body, uri=url, authorizations=authorizations, csr_pem=csr)

    def _fetch(self, url: str) -> Any:  # noqa: ANN401 - JSON
        return self._network.post(url, None, new_nonce_url=self._client.directory["newNonce"]).json()

    def _answer(self, authorization: acme_messages.Authorization) -> None:
        if authorization.status != acme_messages.STATUS_PENDING:
            return
        offered = [each for each in authorization.challenges if isinstance(each.chall, challenges.HTTP01)]
        if not offered:
            raise errors.Error("the authority offers no HTTP-01 challenge")
        response, key_authorization = offered[0].response_and_validation(self._network.account_key)
        if offered[0].status == acme_messages.STATUS_PENDING:  # otherwise an earlier attempt has answered
            self._parent.report(ChallengeReceived(key_authorization))
            self._client.answer_challenge(offered[0], response)


def describe(error: Exception, request: Request, response: requests.Response) -> Failure:
    """Return the reason for `error`, in the authority's own words where it has given any."""
    url = request.settings.directory_url
    if (problem := _problem_in(error)) is not None:
        return Failure(problem.code or "rejected", problem.detail or problem.description or str(problem.typ))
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


def _problem_in(error: Exception) -> acme_messages.Error | None:
    if isinstance(error, errors.ValidationError):
        offered = (each for failed in error.failed_authzrs for each in failed.body.challenges)
        return next((each.error for each in offered if each.error is not None), None)
    if isinstance(error, errors.IssuanceError):
        return error.error
    return error if isinstance(error, acme_messages.Error) else None


def _root_cause(error: BaseException) -> str:
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return getattr(error, "strerror", None) or str(error)


def _deadline() -> datetime:
    return datetime.now() + POLL_TIMEOUT  # noqa: DTZ005, TID251 - the library compares with local time


def main() -> None:
    """Serve one request."""
    parent = Parent()
    network = Network(parent.request)
    try:
        Session(parent, network).run()
    except Exception as error:
        parent.report(Failed(describe(error, parent.request, network.last_response), network.retry_after()))


if __name__ == "__main__":
    with suppress(BrokenPipeError, KeyboardInterrupt):
        main()
