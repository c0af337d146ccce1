"""The digest that decides whether HAProxy must reload its certificates."""

import pytest

from gossip.system.safe_read import MAX_FILE_BYTES
from lb.haproxy.sync.certificate_files import MAX_LARGE_FILE_BYTES, _digest
from lb.system.file_watch import stamps_of


def digest_after_writing(path, content):
    path.write_bytes(content)
    return _digest(stamps_of([path]))


def test_a_renewal_is_noticed_although_the_file_cannot_be_read(tmp_path):
    path = tmp_path / "shop.pem"
    unreadable = b"x" * (MAX_LARGE_FILE_BYTES + 1)  # unlike a file mode, the size limit also stops root
    assert digest_after_writing(path, unreadable) != digest_after_writing(path, unreadable + b"x")


@pytest.mark.parametrize("copies", [1, MAX_FILE_BYTES])
def test_a_readable_file_counts_only_by_its_content(tmp_path, copies):
    path = tmp_path / "shop.pem"
    first = digest_after_writing(path, b"first" * copies)
    assert digest_after_writing(path, b"second" * copies) != first
    assert digest_after_writing(path, b"first" * copies) == first


def test_a_file_that_is_written_again_within_one_timestamp_is_noticed(tmp_path):
    path = tmp_path / "shop.pem"
    path.write_bytes(b"first")
    stamps = stamps_of([path])
    first = _digest(stamps)
    path.write_bytes(b"other")
    assert _digest(stamps) != first
