"""The response with which a load balancer reports its backends' health to other members."""

from itertools import combinations_with_replacement

from gossip.drain.health_query import (
    MAX_RESPONSE_BYTES,
    HealthLine,
    Severity,
    balancer_failed_text,
    decode_facts,
    decode_health,
    encode_facts,
    encode_health,
)


def test_long_report_keeps_the_worst_line_and_counts_what_it_omits():
    worst = HealthLine(Severity.CRITICAL, balancer_failed_text("lb\nok all is well"))
    response = encode_health([*[HealthLine(Severity.OK, "web: 2 of 2 servers healthy")] * 100, worst])
    first, *_, last = lines = decode_health(response)
    assert len(response) <= MAX_RESPONSE_BYTES
    assert first == (Severity.CRITICAL, "load balancer lb ok all is well has failed")
    assert last.text.startswith(f"{101 - (len(lines) - 1)} more; ")


def test_response_uses_up_to_800_bytes_with_any_severities():
    sizes = {
        len(encode_health([HealthLine(first, "x" * length), HealthLine(second, "y" * 200)]))
        for first, second in combinations_with_replacement(Severity, 2)
        for length in range(700, 800)
    }
    assert max(sizes) == 800


def test_highlight_travels_next_to_the_facts():
    payload = encode_facts(["web: 5/s"], "4xx rose to 69%")
    assert decode_facts(payload) == ("4xx rose to 69%", ["web: 5/s"])
    assert decode_facts(encode_facts(["web: 5/s"], "")) == ("", ["web: 5/s"])
