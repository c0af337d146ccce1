"""Long JSON responses are encoded in batches."""

import json

import pytest
import trio.testing
from msgspec import Struct

from gossip.serving.batches import BATCH_SIZE
from gossip.serving.http_message import encode_json

pytestmark = pytest.mark.trio


@pytest.mark.parametrize("value", [{}, [1], None, {"a": [], "b": [{"c": "é\udcff"}, 2], "d": {"e": [1, 2]}}])
async def test_encoding_equals_that_of_the_standard_library(value):
    assert await encode_json(value) == json.dumps(value).encode()
    assert await encode_json(value, (",", ":")) == json.dumps(value, separators=(",", ":")).encode()


async def test_other_tasks_run_while_a_long_list_is_encoded():
    value = {"servers": list(range(2 * BATCH_SIZE))}
    with trio.testing.assert_checkpoints():
        assert json.loads(await encode_json(value)) == value


class Row(Struct):
    name: str
    rows: tuple["Row", ...] = ()


@pytest.mark.parametrize("name", ["a", "a\n\x1b", "é\x9b", "\udcff"])
async def test_structs_are_encoded_as_ascii_whatever_their_names(name):
    encoded = await encode_json(Row("all", (Row(name),)))
    assert json.loads(encoded.decode("ascii")) == {"name": "all", "rows": [{"name": name, "rows": []}]}
