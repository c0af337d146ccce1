"""Both kinds of image use the key in /run/secrets/gossip_key without a setting."""

import pytest

from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]


@pytest.mark.parametrize("target", ["web", "haproxy"])
def test_secret_is_the_key_and_an_unreadable_secret_is_an_error(starter, tmp_path, target):
    key = tmp_path / "key"
    key.write_text("A" * 32)
    mount = ("-v", f"{key}:/run/secrets/gossip_key:ro")
    key.chmod(0o444)
    with starter(target).start(options=mount) as container:
        eventually(lambda: "encrypted=True" in container.logs, 60, lambda: container.logs)
    key.chmod(0)
    with starter(target).start(options=mount) as container:
        eventually(lambda: not container.is_running, 60, "the container ends")
        assert container.exit_code == 2
        assert "cannot read encrypt_file /run/secrets/gossip_key: permission denied" in container.logs
