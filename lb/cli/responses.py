"""Gives the decoded responses of the running load balancer their types."""

from typing import TypeVar

import msgspec

from gossip.errors import CommandFailedError

_Response = TypeVar("_Response")


def read_response(response: object, kind: type[_Response], what: str = "response") -> _Response:
    """Return a decoded `response` as a `kind`. After an upgrade, another version may have sent it.

    Raises:
        CommandFailedError: the response has another form. The message calls it `what`.
    """
    try:
        return msgspec.convert(response, kind)
    except msgspec.ValidationError as error:
        raise CommandFailedError(
            f"cannot read the {what} of the running gossip-lb ({error}); to see it, add --format json"
        ) from None
