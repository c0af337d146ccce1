"""The rules that remove forwarded headers spare what a template's earlier lines have set."""

from lb.haproxy.render.forwarded_headers import EarlierRules, forwarding_rules


def test_header_that_the_template_has_set_is_saved_before_the_removal_and_restored_afterwards():
    earlier = EarlierRules(("x-forwarded-host", "x-forwarded-proto"))
    rules = forwarding_rules((), earlier, has_https=True, has_forwardfor=True, is_plain=False)
    save, _search, remove, restore, scheme = (rule for rule in rules if not rule.startswith("#"))
    assert save == "http-request set-var(txn.lb_header_0) req.fhdr(x-forwarded-host,-1)"
    assert remove.startswith("http-request del-header")
    assert restore.startswith("http-request set-header x-forwarded-host %[var(txn.lb_header_0)] if")
    assert scheme.startswith("http-request set-header X-Forwarded-Proto %[ssl_fc")
