from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.e2e.incidents.drill import Drill
from tests.support.netns import Namespaces


@pytest.fixture
def drill(net: Namespaces) -> Iterator[Drill]:
    # Unlike `tmp_path`, this folder does not reveal the test's name in the commands' output.
    with TemporaryDirectory() as folder, ExitStack() as stack:
        yield Drill(net, Path(folder), stack)
