"""Runs the Nomad job without the health check and the soak."""

import pytest

from tests.e2e.containers.clusters.node import Node, missing
from tests.e2e.containers.clusters.nomad import NomadSite
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.support.abilities import skip_or_fail

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    NEEDS_RIG,
    pytest.mark.needs("curl", "gcc"),
    pytest.mark.timeout(900),
]

JOB = """
nomad job run -var key="$(head -c 32 /dev/urandom | base64)" -var replicas=3 -var http_port=80 \\
  -var web_image=registry.example/shop:1 -var haproxy_image=registry.example/gossip-haproxy:1 site.nomad.hcl
"""


def test_job_serves_and_commands_need_no_task_name(request: pytest.FixtureRequest, tmp_path) -> None:
    if reason := missing(*NomadSite.programs):
        skip_or_fail(reason, request.config)
    images = request.getfixturevalue("images")
    with docker_hosts(*NomadSite.node_numbers, kind=Node) as rig:
        site = NomadSite(rig, tmp_path)
        site.start_cluster()
        site.prepare(images)
        site.type(JOB)
        site.wait_for_rotation()
        allocation = min(site.servers())
        assert "alive" in site.type(f"nomad alloc exec -i=false {allocation} /opt/gossip/bin/gossip members")
        assert site.type(f"nomad alloc logs -stderr {allocation}")
