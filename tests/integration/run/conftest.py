"""Fixtures for the tests of the application's parent process."""

import pytest

from tests.integration.run.harness import Parent


@pytest.fixture
def parent(tmp_path):
    made = Parent(tmp_path)
    yield made
    made.kill()
