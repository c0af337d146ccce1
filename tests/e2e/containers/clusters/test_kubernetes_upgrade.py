"""Runs the last release's manifests, and then the current ones, on two nodes. test_pages.py uses one node."""

import pytest

from tests.e2e.containers.clusters.kubernetes import KubernetesSite, prepared_site
from tests.e2e.containers.clusters.node import missing
from tests.e2e.containers.engine import ROOT
from tests.e2e.containers.rig import NEEDS_RIG

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    NEEDS_RIG,
    pytest.mark.needs("curl", "gcc", "history"),
    pytest.mark.timeout(1800),
]


def test_released_manifests_serve_and_their_upgrade_uses_both_nodes(request, tmp_path):
    if reason := missing(*KubernetesSite.programs):
        pytest.skip(reason)
    with prepared_site(2, request.getfixturevalue("images"), tmp_path) as site:
        site.copy_released_manifests()
        site.start()
        site.wait_for_rotation()

        site.type(f"cp -r {ROOT}/deploy/kubernetes/. gossip")
        site.update("2")
        site.type("kubectl rollout status deployment/haproxy")
        site.wait_for_rotation()
        assert site.workers_with("web") == site.workers_with("haproxy") == site.workers
