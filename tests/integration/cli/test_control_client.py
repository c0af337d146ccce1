"""Errors of the client for control sockets."""

import os

import pytest

from gossip.cli.control_client import request_control
from gossip.errors import CommandFailedError

NOBODY = 65534


def test_permission_error_says_which_user_to_run_as(tmp_path):
    path = str(tmp_path / "control")
    user = os.geteuid()
    tmp_path.chmod(0)
    os.seteuid(user or NOBODY)  # root ignores permissions
    try:
        with pytest.raises(CommandFailedError) as raised:
            request_control(path, "GET", "/", max_bytes=1, peer="gossip-lb")
    finally:
        os.seteuid(user)
        tmp_path.chmod(0o700)
    assert str(raised.value) == (
        f"Permission denied on {path}. Run this command as root, or as the user that runs gossip-lb."
    )
