"""Tests for the queries and tags that members and load balancers use to coordinate a drain."""

import pytest

from gossip.drain.protocol import in_name, names_of, out_name


@pytest.mark.parametrize(
    ("payload", "names"), [(b"", None), (b"*", None), (b"web api", {"web", "api"}), (b"\xff", {"\ufffd"})]
)
def test_query_payload_names_some_services_or_all(payload, names):
    assert names_of(payload) == names


@pytest.mark.parametrize(("tag", "out"), [("svc.web", "out.web"), ("role", "out:role")])
def test_server_tag_is_renamed_while_drained(tag, out):
    assert (out_name(tag), in_name(out), in_name(tag)) == (out, tag, tag)
