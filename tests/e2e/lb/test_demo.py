"""The whole `gossip-lb demo`. It counts failed requests and health checks, so it needs a quiet machine."""

import re
from pathlib import Path

import pytest

from tests.integration.lb.demo.demo_harness import assert_no_process_is_left, demo, folder

__all__ = ["folder"]


@pytest.mark.system
@pytest.mark.haproxy
@pytest.mark.timeout(300)
def test_demo_succeeds(folder: Path) -> None:
    with demo(folder, "--plain", "--rate", "100") as process:
        try:
            out, _ = process.communicate()
        finally:
            process.terminate()
    assert process.returncode == 0, out
    assert re.search(r"requests +\d{3,} sent, 0 failed", out)
    assert re.search(r"crash web-3 +DOWN in HAProxy after .* removed after \d", out)
    assert re.search(r"shut down web-2 +drained after", out)
    assert re.search(r"deploy web-1 +restarted and back in rotation", out)
    assert re.findall(r"\S+ is (?:UP|DOWN)", out) == ["web-3 is DOWN"]
    assert out.startswith("This demo starts")
    assert "Next: " in out
    assert_no_process_is_left(folder)
    assert list(folder.iterdir()) == []
