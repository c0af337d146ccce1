"""The words for an ejection, and for a server that is not ejected."""

import pytest

from lb.policy.traffic.ejection_text import ejected_text, kept_text
from lb.policy.traffic.report import Kept


@pytest.mark.parametrize("reason", Kept)
def test_only_a_server_that_the_default_leaves_alone_gets_the_advice_to_eject(reason):
    text = kept_text("shop", "a", reason)
    assert text.startswith("a is not ejected, because ")
    assert ("eject = true in [lb.backend.shop]" in text) is (reason is Kept.PARTIAL)


@pytest.mark.parametrize(
    ("slow", "reasons"),
    [("", "failing requests"), ("ab", "being slow"), ("b", "being slow or failing requests")],
)
def test_ejection_names_its_reasons(slow, reasons):
    assert ejected_text("a and b", "ab", slow) == f"a and b ejected for {reasons}"
