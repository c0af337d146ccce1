"""Which certificate is served for which name, and how the crt-list says so."""

from itertools import count
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lb.certificates.crt_list import MAX_FILTERS, format_crt_list, parse_crt_list
from lb.certificates.published import Certificate, CertificateSet, Trust
from lb.certificates.selection import defect, keep, select

NOW = 5.0
NAMES = ("a.example", "b.example", "*.example", "example")
_numbers = count()


def certificate(*names: str, not_after: float = 9.0, key_type: str = "RSA", **fields) -> Certificate:
    number = next(_numbers)
    fields.setdefault("source", f"{number:09}")
    return Certificate(path=Path(f"/{number}"), names=names, not_after=not_after, key_type=key_type, **fields)


certificates = st.builds(
    lambda names, **fields: certificate(*sorted(names), **fields),
    st.sets(st.sampled_from(NAMES), min_size=1),
    not_before=st.sampled_from((0, 6)),
    not_after=st.sampled_from((4, 8, 9)),
    key_type=st.sampled_from(("RSA", "ECDSA")),
    trust=st.sampled_from(Trust),
)


def qualities(among, host: str) -> set[tuple[bool, Trust]]:
    return {(c.is_valid_at(NOW), c.trust) for c in among if c.covers(host) and host not in c.exceptions}


@pytest.mark.parametrize(
    ("host", "is_covered"),
    [
        *(("A.Example.", True), ("*.example", True), ("a.org", True)),
        *(("example", False), (".example", False), ("a.b.example", False), ("*.org", False)),
    ],
)
def test_wildcard_covers_exactly_one_label(host, is_covered):
    assert CertificateSet((certificate("b"), certificate("*.example", "a.org"))).covers(host) is is_covered


@pytest.mark.parametrize(
    "worse",
    [
        {"not_after": 4},
        {"not_before": 6, "not_after": 99},
        {"trust": Trust.SELF_SIGNED, "not_after": 99},
        {"trust": Trust.STAGING, "not_after": 99},
        {"trust": Trust.NO_ISSUER, "not_after": 99},
    ],
)
@pytest.mark.parametrize("key_type", ["RSA", "ECDSA"])
@pytest.mark.parametrize("name", ["a.example", "*.example"])
def test_certificate_that_clients_reject_is_served_only_for_names_without_another(worse, key_type, name):
    bad, good = certificate("a.example", "example", key_type=key_type, **worse), certificate(name)
    assert select([bad, good], NOW) == (good, replace(bad, names=("example",)))


@pytest.mark.parametrize("key_type", ["ECDSA", "RSA"])
def test_certificate_gives_way_before_it_expires(key_type):
    expiring, wildcard = certificate("a.example", not_after=5.5), certificate("*.example", key_type=key_type)
    assert set(select([expiring, wildcard], 4)) == {expiring, wildcard}
    assert select([expiring, wildcard], NOW) == (wildcard,)
    assert select([expiring, replace(wildcard, trust=Trust.STAGING)], NOW)[0] == expiring


def test_valid_certificate_is_better_than_an_expired_one_from_a_ca():
    self_signed = certificate("a", trust=Trust.SELF_SIGNED)
    assert select([certificate("a", not_after=4), self_signed], NOW) == (self_signed,)


def test_older_certificate_for_the_same_names_is_served_only_with_another_key_type():
    old, new = certificate("a", not_after=8), certificate("a")
    other = certificate("a", not_after=7, key_type="ECDSA")
    assert select([other, old, new], NOW) == (new, other)


def test_renewal_does_not_change_the_certificate_for_clients_without_sni():
    for ends in ((8, 9), (9, 8)):
        both = [certificate(name, not_after=end, source=name) for name, end in zip("ba", ends, strict=True)]
        assert select(both, NOW)[0].names == ("a",)


@given(st.lists(certificates, max_size=6))
def test_each_host_gets_only_the_best_certificates_that_cover_it(candidates):
    selected = select(candidates, NOW)
    for host in (*NAMES, "c.example"):
        assert qualities(selected, host) == set(sorted(qualities(candidates, host))[-1:])
    assert select(candidates[::-1], NOW) == selected


@given(st.lists(certificates, max_size=4), st.lists(certificates, max_size=3))
def test_no_change_of_the_files_takes_a_valid_certificate_away(previous, found):
    selected = select([*found, *keep(previous, found, (), NOW)], NOW)
    for host in NAMES:
        for before in qualities([each for each in previous if each.is_valid_at(NOW)], host):
            assert max(qualities(selected, host)) >= before


OLD = certificate("a.example", "example", source="file")


@pytest.mark.parametrize(
    ("found", "retired", "kept_for"),
    [
        ([], (), ["a.example", "example"]),
        ([OLD], (), []),
        ([certificate("a.example", "example", not_after=7)], (), []),
        ([certificate("*.example")], (), ["example"]),
        ([], ("example",), ["a.example"]),
        ([certificate("example", key_type="ECDSA", source="file")], (), ["a.example"]),
        ([certificate("example", key_type="ECDSA")], (), ["a.example", "example"]),
        ([certificate("example", trust=Trust.NO_ISSUER, source="file")], (), ["a.example", "example"]),
    ],
)
def test_certificate_is_kept_until_its_names_are_replaced_or_retired(found, retired, kept_for):
    expected = [replace(OLD, names=tuple(kept_for), is_kept=True)] if kept_for else []
    assert keep([OLD], found, retired, NOW) == expected


def test_certificate_is_kept_until_it_expires_even_if_the_clock_is_set_back():
    assert [len(keep([OLD], [], (), now)) for now in (-1, 9, 10)] == [1, 1, 0]


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({}, "None"),
        ({"not_after": 0}, "expired on 1970-01-01 00:00 UTC"),
        ({"not_before": 60, "not_after": 99}, "not valid before 1970-01-01 00:01 UTC"),
        ({"trust": Trust.STAGING}, "staging"),
        ({"trust": Trust.NO_ISSUER}, "intermediate certificate is missing"),
    ],
)
def test_defect_names_what_clients_reject(fields, text):
    assert text in str(defect(certificate("a", **fields), NOW))


def test_crt_list_has_every_name_in_lines_that_haproxy_accepts():
    names = tuple(f"{number:063}" + ".example" * 23 for number in range(2 * MAX_FILTERS + 1))
    large, small = certificate(*names, exceptions=names), certificate("*.a", exceptions=("b.a",))
    content = format_crt_list([small, large])
    assert content.startswith(f"{small.path} *.a !b.a\n".encode())
    entries = parse_crt_list(content)
    assert entries[small.path] == ("*.a", "!b.a")
    assert tuple(each for each in entries[large.path] if not each.startswith("!")) == names
    assert max(map(len, content.splitlines())) < 64 * 1024
