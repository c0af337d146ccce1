"""The client turns the error texts of Serf's protocol into exception types."""

import pytest

from gossip.ipc.client import BroadcastTimeoutError, Client, CommandRefusedError, UnsupportedCommandError
from gossip.ipc.protocol import encode_response
from tests.integration.ipc.scripted_agent import scripted_agent, with_handshake


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("timeout waiting for update broadcast", BroadcastTimeoutError),
        ("Unsupported command", UnsupportedCommandError),
        ("Encoded length of tags exceeds limit of 512 bytes", CommandRefusedError),
    ],
)
def test_error_has_the_type_of_its_text(text, expected):
    agent = scripted_agent(with_handshake(lambda request: encode_response(request, error=text)))
    with agent as address, Client(address) as client, pytest.raises(expected, match=text) as caught:
        client.change_tags({"a": "1"})
    assert caught.type is expected
