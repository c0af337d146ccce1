"""The text of a command's result, from the JSON of a load balancer."""

import pytest

from gossip.errors import CommandFailedError
from lb.cli.format_outcome import format_drain
from lb.cli.responses import read_response
from lb.status.command_results import DrainResult

RESULT = {"member": "web-1", "drained": True, "at": ["lb-1"], "silent": []}


def drain_text(**keys):
    return " ".join(format_drain(read_response(RESULT | keys, DrainResult)).split())


def test_each_load_balancer_is_named_once_with_its_result():
    groups = [{"gets_requests": False, "reason": "", "count": 1, "servers": ["web/web-1"]}]
    balancers = [{"name": name, "groups": groups} for name in "ab"]
    assert drain_text(balancers=balancers, silent=["c", "d"], rejected=["d"], failed=["e"]) == (
        "web-1 gets no new requests at a, b "
        "no response, will get the command when back: c "
        "rejected the command, see 'drain refused' in their logs: d "
        "failed, but HAProxy may still run there; will get the command when back: e"
    )


def test_a_response_of_another_form_is_one_line_with_advice():
    with pytest.raises(CommandFailedError, match="add --format json"):
        drain_text(at=3)
