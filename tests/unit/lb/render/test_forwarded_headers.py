"""The rules that remove forwarded headers spare what a template's earlier lines have set."""

import pytest

from lb.haproxy.config.parser import sections
from lb.haproxy.render.forwarded_headers import (
    EarlierRules,
    forwarding_rules,
    is_forwarding_rule,
    read_earlier_rules,
)


def test_header_that_the_template_has_set_is_saved_before_the_removal_and_restored_afterwards():
    earlier = EarlierRules(("x-forwarded-host", "x-forwarded-proto"))
    rules = forwarding_rules((), earlier, has_https=True, has_forwardfor=True, is_plain=False)
    save, _search, remove, restore, scheme = (rule for rule in rules if not rule.startswith("#"))
    assert save == "http-request set-var(txn.lb_header_0) req.fhdr(x-forwarded-host,-1)"
    assert remove.startswith("http-request del-header")
    assert restore.startswith("http-request set-header x-forwarded-host %[var(txn.lb_header_0)] if")
    assert scheme.startswith("http-request set-header X-Forwarded-Proto %[ssl_fc")


@pytest.mark.parametrize(
    "condition",
    [
        "if !{ req.hdr(x-forwarded-proto) -m found }",
        "unless { req.hdr(x-forwarded-proto) -m found }",
        "if { req.fhdr_cnt(x-forwarded-for) eq 1 }",
    ],
)
def test_template_line_with_a_condition_of_the_generated_rules_counts_as_an_earlier_rule(condition):
    lines = (
        "frontend http",
        f"http-request set-header X-Forwarded-Proto https {condition}",
        "http-request set-header X-Real-IP %[src]",
        *forwarding_rules((), EarlierRules(), has_https=False, has_forwardfor=False, is_plain=True),
    )
    frontend = sections("\n".join(lines).encode())[-1]
    assert read_earlier_rules(frontend).headers == ("x-forwarded-proto", "x-real-ip")


def test_generated_rules_are_told_from_an_operators_rule():
    own = "http-request set-header X-Forwarded-Host example.com"
    rules = forwarding_rules((), EarlierRules(), has_https=False, has_forwardfor=False, is_plain=True)
    (frontend,) = sections("\n".join(("frontend http", own, *rules, "")).encode())
    assert [line.directive for line in frontend.lines if not is_forwarding_rule(line)] == [own]
