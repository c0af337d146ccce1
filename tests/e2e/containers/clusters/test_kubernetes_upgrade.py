"""Brings running sites to the current manifests, on two nodes. test_pages.py uses one node."""

import pytest
import yaml

from tests.e2e.containers.clusters.kubernetes import KubernetesSite, prepared_site
from tests.e2e.containers.clusters.node import missing
from tests.e2e.containers.engine import ROOT
from tests.e2e.containers.rig import NEEDS_RIG
from tests.support.abilities import skip_or_fail

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    NEEDS_RIG,
    pytest.mark.needs("curl", "gcc", "history"),
    pytest.mark.timeout(1800),
]

SHOP_USER = 4321
EXISTING_DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop, app.kubernetes.io/name: web}}
    spec:
      containers: [{name: shop, image: "registry.example/shop:1"}]
"""


@pytest.fixture
def site(request, tmp_path):
    if reason := missing(*KubernetesSite.programs):
        skip_or_fail(reason, request.config)
    with prepared_site(2, request.getfixturevalue("images"), tmp_path) as made:
        yield made


def test_released_manifests_serve_and_their_upgrade_uses_both_nodes(site):
    site.copy_released_manifests()
    site.start()
    site.wait_for_rotation()

    site.type(f"cp -r {ROOT}/deploy/kubernetes/. gossip")
    site.update("2")
    site.type("kubectl rollout status deployment/haproxy")
    site.wait_for_rotation()
    assert site.workers_with("web") == site.workers_with("haproxy") == site.workers


def copy_documented_parts(example, template):
    """Change a pod template as the page's section "Use an existing Deployment" says."""
    template["metadata"]["labels"]["gossip/member"] = "true"
    source, pod = example["spec"], template["spec"]
    pod["securityContext"] = {"fsGroup": source["securityContext"]["fsGroup"], "runAsUser": SHOP_USER}
    for key in ("initContainers", "volumes", "topologySpreadConstraints"):
        pod[key] = source[key]
    pod["topologySpreadConstraints"][0]["labelSelector"] = {"matchLabels": {"app": "shop"}}
    for key in ("image", "volumeMounts", "readinessProbe", "lifecycle"):
        pod["containers"][0][key] = source["containers"][0][key]


def test_existing_deployment_gets_requests_and_updates_without_a_failed_request(site):
    site.type(f"kubectl apply -f - <<EOT{EXISTING_DEPLOYMENT}EOT\nkubectl rollout status deployment/web")
    file, deployment = site.home / "site/gossip/web.yaml", yaml.safe_load(EXISTING_DEPLOYMENT)
    example = next(yaml.safe_load_all(file.read_text()))
    copy_documented_parts(example["spec"]["template"], deployment["spec"]["template"])
    file.write_text(yaml.safe_dump(deployment))
    site.start()
    site.wait_for_rotation()

    with site.load("update") as load:
        site.update("2")
    assert not load.failures, load
    assert site.workers_with("web") == site.workers
