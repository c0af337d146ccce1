"""Which certificates are served for which hosts, and which PEM files are complete."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lb.certificates.pem import CertificateError, combine
from lb.certificates.selection import Certificate, CertificateSet, select
from tests.support.certificates import issue

NOW = 5.0
NAMES = ("a.example", "b.example", "*.example", "example")


def certificate(*names: str, not_after: float = 9.0, key_type: str = "RSA") -> Certificate:
    return Certificate(path=Path("x"), names=names, not_after=not_after, key_type=key_type)


@pytest.mark.parametrize(
    ("host", "is_covered"),
    [("A.Example.", True), ("*.example", True), ("example", False), ("a.b.example", False), ("*.org", False)],
)
def test_wildcard_covers_exactly_one_label(host, is_covered):
    assert CertificateSet((certificate("*.example", "a.org"),)).covers(host) is is_covered


def test_older_certificate_for_the_same_names_is_served_only_with_another_key_type():
    new, old = certificate("a"), certificate("a", not_after=8)
    other = certificate("a", not_after=7, key_type="ECDSA")
    assert select([other, old, new], NOW) == (new, other)


def test_expired_certificate_does_not_hide_a_valid_wildcard():
    wildcard = certificate("*.example")
    assert select([certificate("a.example", not_after=1), wildcard], NOW) == (wildcard,)


@given(st.lists(st.tuples(st.sets(st.sampled_from(NAMES), min_size=1), st.integers(0, 9)), max_size=6))
def test_selection_loses_no_host_and_no_valid_certificate_for_a_host(descriptions):
    candidates = [certificate(*names, not_after=not_after) for names, not_after in descriptions]
    selected = select(candidates, NOW)
    for host in NAMES:
        offered, served = (
            [c.is_valid_at(NOW) for c in cs if c.covers(host)] for cs in (candidates, selected)
        )
        assert served[:1] == sorted(offered, reverse=True)[:1]


def test_file_that_ends_within_the_chain_is_rejected():
    issued, issuer = issue("a.example"), issue().chain
    for length in range(1, len(issuer.strip())):
        with pytest.raises(CertificateError, match="incomplete"):
            combine([issued.chain + issuer[:length], issued.key])
