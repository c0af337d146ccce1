"""Who wrote the haproxy.cfg that gossip-lb finds at its start, and which file has the servers."""

import pytest

from lb.haproxy.config.parser import BLANK_DIGEST, set_digest
from lb.haproxy.files.origin import FileOnDisk, FileOrigin
from tests.unit.lb.render.sample_configs import ORDINARY, rendered

OURS, GOOD = (set_digest(f"global\n    setenv LB_DIGEST {BLANK_DIGEST}\n# {n}\n".encode()) for n in (1, 2))
EDITED, TRUNCATED = OURS + b"# edited\n", GOOD[:9]
SHARED, SHARED_GOOD = (rendered(ORDINARY, name).encode() for name in "ab")
FOREIGN = ORDINARY.encode()
CASES = {
    # name: (haproxy.cfg, the last good file, the origin, what the last run left, where its servers are)
    "first start": (None, None, FileOrigin.NOWHERE, None, None),
    "deleted": (None, GOOD, FileOrigin.REPAIRABLE, GOOD, GOOD),
    "deleted by its user": (None, SHARED_GOOD, FileOrigin.NOWHERE, None, None),
    "truncated": (TRUNCATED, GOOD, FileOrigin.REPAIRABLE, GOOD, GOOD),
    "generated": (OURS, GOOD, FileOrigin.OURS, OURS, GOOD),
    "taken over": (OURS, FOREIGN, FileOrigin.OURS, OURS, OURS),
    "edited": (EDITED, GOOD, FileOrigin.REPAIRABLE, GOOD, GOOD),
    "edited without a good file": (EDITED, None, FileOrigin.EDITED, None, EDITED),
    "managed blocks": (SHARED, SHARED_GOOD, FileOrigin.SHARED, SHARED, SHARED_GOOD),
    "hand-written": (FOREIGN, GOOD, FileOrigin.FOREIGN, FOREIGN, None),
    "hand-written and good": (FOREIGN, FOREIGN, FileOrigin.FOREIGN, FOREIGN, None),
}


@pytest.mark.parametrize(("content", "good", "origin", "left", "server_source"), CASES.values(), ids=CASES)
def test_origin_follows_from_both_files(content, good, origin, left, server_source):
    found = FileOnDisk(content, good)
    assert (found.origin, found.left, found.server_source) == (origin, left, server_source)
    expected = (content, None) if content in (SHARED, FOREIGN) else (None, content)
    assert (found.user_content, found.generated_content) == expected
