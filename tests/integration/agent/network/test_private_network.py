"""A test's network namespace does not reach into other tests."""

import pytest
import trio

from tests.integration.agent.network.private_network import private_network
from tests.support.isolation import OWN_NAMESPACE


@pytest.mark.needs("netns")
def test_worker_threads_of_trio_run_in_the_namespace_of_their_caller():
    def worker_namespace():
        return trio.run(trio.to_thread.run_sync, OWN_NAMESPACE.readlink)

    for _ in range(2):  # the second time, an idle thread exists outside
        with private_network():
            assert worker_namespace() == OWN_NAMESPACE.readlink()
        assert worker_namespace() == OWN_NAMESPACE.readlink()
