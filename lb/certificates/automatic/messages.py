"""The messages between gossip-lb and a client process. Each message is one line of JSON.

gossip-lb sends a `Request`. The client then reports each `Step`, and waits for an empty line before it
continues. So gossip-lb has stored a step before the next step reaches the authority.
"""

from msgspec import Struct

from lb.certificates.automatic.scheduler import Failure, Order
from lb.certificates.automatic.settings import AcmeSettings

MAX_MESSAGE_BYTES = 64 * 1024
"""The longest line that gossip-lb reads from a client, with its line end."""


class Request(Struct, frozen=True):
    """Complete `order`, which replaces `chain`. Without an order, request renewal information for `chain`."""

    settings: AcmeSettings
    account_key: str
    host: str = ""
    order: Order | None = None
    chain: str = ""  # "" if the name has no certificate yet
    is_overdue: bool = False  # create a new order unless `order` can be completed at once
    is_account_update: bool = False  # only create the account, or update its email address


class AccountEnded(Struct, frozen=True, tag=True):
    """The authority has deactivated or revoked the account, whose key can never be used again."""


class OrderCreated(Struct, frozen=True, tag=True):
    """The authority has created a new order."""

    url: str


class ChallengeReceived(Struct, frozen=True, tag=True):
    """The load balancers must answer an HTTP-01 challenge. The validation starts after this step."""

    key_authorization: str  # the token, a dot, and the account's thumbprint


class ValidationPassed(Struct, frozen=True, tag=True):
    """The authority accepts that this account controls the host name."""


class CertificateIssued(Struct, frozen=True, tag=True):
    """The order is complete."""

    chain: str


class CertificateTooLong(Struct, frozen=True, tag=True):
    """The order is complete, but its chain does not fit into a message. Resuming the order cannot help."""


class RenewalChecked(Struct, frozen=True, tag=True):
    """The renewal time that the authority suggests, if any, and the seconds until the next check."""

    suggested: float | None
    retry_after: float


class Failed(Struct, frozen=True, tag=True):
    """The request has failed. `retry_after` is the delay that the authority demands, in seconds."""

    failure: Failure
    retry_after: float = 0.0


Step = (
    AccountEnded
    | OrderCreated
    | ChallengeReceived
    | ValidationPassed
    | CertificateIssued
    | CertificateTooLong
    | RenewalChecked
    | Failed
)
