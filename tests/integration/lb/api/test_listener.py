"""The control socket for operator commands."""

import pytest
import trio

from lb.daemon.daemon import serve_control_socket
from tests.support.waiting import TIMEOUT


@pytest.mark.trio
async def test_unusable_socket_path_disables_only_the_commands(tmp_path, caplog):
    with trio.fail_after(TIMEOUT):
        await serve_control_socket(tmp_path / ("x" * 108), {})
        (tmp_path / "file").touch()
        await serve_control_socket(tmp_path / "file", {})
    assert caplog.messages == ["commands are not answered"] * 2
    assert (tmp_path / "file").exists()
