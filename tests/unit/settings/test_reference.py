"""The settings reference in the documentation matches the declarations."""

from tests.tools.settings_reference import PATH, reference


def test_settings_reference_is_up_to_date():
    assert PATH.read_text() == reference(), "run: python -m tests.tools.settings_reference"
