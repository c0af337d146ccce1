"""The client turns the error texts of Serf's protocol into exception types."""

import pytest

from gossip.deploy_host.real_host import RealHost
from gossip.ipc.client import CommandRefusedError
from gossip.ipc.protocol import encode_response
from tests.integration.ipc.scripted_agent import scripted_agent, with_handshake


async def change_tags_at_agent_that_responds(error):
    with scripted_agent(with_handshake(lambda request: encode_response(request, error=error))) as address:
        await RealHost((address, ""), "hold", print, None).change_tags({"a": "1"}, (), wait=True)


async def test_deploy_ignores_only_the_error_that_tags_are_not_gossiped_yet():
    await change_tags_at_agent_that_responds("timeout waiting for update broadcast")
    with pytest.raises(CommandRefusedError, match="exceeds limit"):
        await change_tags_at_agent_that_responds("Encoded length of tags exceeds limit of 512 bytes")
