"""Which changes of certificates need no reload."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519
from hypothesis import given
from hypothesis import strategies as st

from lb.certificates.crt_list import parse_crt_list
from lb.certificates.pairing import pair_up
from lb.certificates.renewal import find_replacements
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.sync.runtime_or_reload import may_be_renewal
from tests.support.certificates import issue

ISSUED = {f"{host}{version}": issue(host) for host in "abc" for version in range(3)} | {
    "ab": issue("a", "b"),
    "ba": issue("b", "a"),
    "other-key": issue("a", key=ed25519.Ed25519PrivateKey.generate()),
}
PAIRS = {name: pair_up({Path(name): each.combined}).pairs[Path(name)] for name, each in ISSUED.items()}
VERSIONS = st.tuples(*(st.sampled_from([f"{host}{version}" for version in range(3)]) for host in "abc"))
CONFIG = "frontend f\n bind :443 ssl crt-list /d/.lb.crt-lists/{}\nbackend b\n server s 10.0.0.1:80\n"


def find(running, desired, is_certain=True):
    lists = (parse_crt_list(text.encode()) for text in (running, desired))
    return find_replacements(*lists, PAIRS.get, is_certain=is_certain)


@given(VERSIONS, VERSIONS, st.none() | VERSIONS)
def test_replacements_give_the_worker_the_desired_certificates(running, desired, interrupted):
    worker = [PAIRS[name].pem for name in interrupted or running]
    lists = (
        "".join(f"{name} {name[0]}\n" for name in names) + "temporary.pem d" for names in (running, desired)
    )
    for replacement in find(*lists, is_certain=not interrupted):
        assert interrupted or worker[replacement.position] != replacement.pem
        assert "PRIVATE KEY" not in repr(replacement)
        worker[replacement.position] = replacement.pem
    assert worker == [PAIRS[name].pem for name in desired]


@pytest.mark.parametrize(
    ("running", "desired"),
    [
        ("a0 a", "ab a"),
        ("ab a", "ba a b"),
        ("a0 *.a", "a1 *.a !b.a"),
        ("a0 a", "other-key a"),
        ("a0 a\nb0 b", "b1 b\na1 a"),
        ("a0 a", "a1 a\nb1 b"),
        ("temporary.pem a", "a1 a"),
        ("a0 a", "deleted a"),
        ("a0", "a1 a"),
        ("", ""),
    ],
)
def test_other_names_key_types_or_order_need_a_reload(running, desired):
    assert find(running, desired) is None


def test_order_of_a_certificates_names_does_not_matter():
    assert [each.pem for each in find("ab a b", "ba b a")] == [PAIRS["ba"].pem]


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("", "# a comment", True),
        ("", " balance first", False),
        ("", " server t 10.0.0.2:80", False),
        ("global\n ocsp-update.mode on", "global\n ocsp-update.mode on", False),
    ],
)
def test_renewal_changes_only_the_crt_list(before, after, expected):
    running = parse_config((CONFIG.format("0" * 32) + before).encode())
    desired = parse_config((CONFIG.format("1" * 32) + after).encode())
    assert may_be_renewal(running, desired) is expected
    assert not may_be_renewal(running, running)
