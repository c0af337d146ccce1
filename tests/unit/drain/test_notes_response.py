"""A response with notes fits its limit, and no release takes notes for health or health for notes."""

from gossip.drain.health_query import (
    MAX_RESPONSE_BYTES,
    HostNotes,
    decode_facts,
    decode_health,
    decode_notes,
    encode_facts,
    encode_notes,
)

ONE_MORE = "1 more; run 'gossip-lb status' on the load balancer"


def test_a_note_stays_one_line_and_a_long_note_is_counted():
    response = encode_notes(HostNotes([80], ["x" * MAX_RESPONSE_BYTES, "a\ncritical b"]))
    assert decode_notes(response) == ([80], ["a critical b", ONE_MORE])
    assert decode_health(response) == []


def test_lines_share_800_bytes():
    first, second = "x" * 394, "y" * 394  # each makes a line of 400 bytes
    assert decode_facts(encode_facts([first, second])) == ("", [first, second])
    assert decode_facts(encode_facts([first, second, "z"])) == ("", [first, "z", ONE_MORE])


def test_count_of_omitted_lines_fits_too():
    assert max(len(encode_facts(["x" * length, "y" * 200])) for length in range(700, 800)) == 800


def test_other_lines_are_skipped():
    assert decode_notes(b"note 80\nfact 81\n") == ([], ["80"])
    assert decode_notes(b"warning web: gets no requests\nport x\n\xff") == ([], [])


def test_facts_fit_their_limit_and_an_older_response_has_none():
    response = encode_facts(["x" * MAX_RESPONSE_BYTES, "a\ncritical b"])
    assert (decode_facts(response), decode_health(response)) == (("", ["a critical b", ONE_MORE]), [])
    assert decode_facts(b"ok web at 10.0.0.1:80: gets 50% of the requests\n") == ("", [])
