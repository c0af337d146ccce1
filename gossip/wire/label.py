"""The label header, which keeps clusters on a shared network apart.

The header comes before everything else in a packet or stream, and is not encrypted. It consists of the byte
``f4``, one byte for the label's length, and the label. If encryption is on, the label is authenticated as
additional data. The Serf agent does not support labels, so there is no label by default. See memberlist's
`label.go` and docs/protocol 1.3.

A stream with the wrong label is answered with an error message, so that a failed join shows its reason. The
message does not reveal this cluster's label to the unknown peer.
"""

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.wire.messages import MessageType

MAX_LABEL_BYTES = 255
HAS_LABEL = MessageType.HAS_LABEL.byte


class WrongLabelError(RemoteProtocolError):
    """A packet or stream has the wrong label, lacks the required label, or has an unexpected label."""


def label_header(label: bytes) -> bytes:
    """Return the header for `label`, or b"" if the label is empty.

    Raises:
        LocalProtocolError: `label` is longer than 255 bytes.
    """
    if len(label) > MAX_LABEL_BYTES:
        raise LocalProtocolError(f"label of {len(label)} bytes: expected at most {MAX_LABEL_BYTES}")
    return HAS_LABEL + bytes((len(label),)) + label if label else b""


def strip_label(datagram: bytes, label: bytes) -> bytes:
    """Check that `datagram` starts with the header for `label`, and return the rest.

    Raises:
        WrongLabelError: the header is missing, unexpected or duplicated, or has a different label.
    """
    if not label and datagram[:1] != HAS_LABEL:
        return datagram
    header = label_header(label)
    if not datagram.startswith(header):
        raise WrongLabelError(wrong_label(label))
    if datagram.startswith(HAS_LABEL, len(header)):
        raise WrongLabelError(DOUBLE_LABEL if label else wrong_label(label))
    return datagram[len(header) :]


DOUBLE_LABEL = "more than one label header"


def wrong_label(label: bytes) -> str:
    """Return the error message for a header that does not match `label`, without revealing `label`."""
    return "wrong or missing label (see --label)" if label else "labelled, but no label is configured"
