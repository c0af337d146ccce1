"""Each recipe has the settings that its guarantees need, so that a fix cannot reach only some recipes."""

import re

import pytest
import yaml

from tests.e2e.https.manual import TUTORIAL, blocks
from tests.support.paths import ROOT

GRACE_PERIOD, SLOW_POST, SHUTDOWN = 5, 7, 5
"""Seconds for the files of the last pages, for the last request, and for the application's exit."""
STOP_TIMEOUT = (
    r'stop_grace_period|task "web" \{[^{]*kill_timeout|terminationGracePeriodSeconds|TimeoutStopSec'
)


def files(*patterns: str) -> str:
    return "".join(file.read_text() for pattern in patterns for file in sorted(ROOT.glob(pattern)))


def code(page: str, *headings: str) -> str:
    return "".join(block for heading in headings for block in blocks(page, heading))


def kubernetes() -> str:
    components = yaml.safe_load(blocks("howto/kubernetes.md", "Start the site")[0])["components"]
    patches = (name.replace("gossip", "deploy/kubernetes") + "/*" for name in components)
    page = code("howto/kubernetes.md", "Write the settings", "Start the site")
    return files("deploy/kubernetes/web.yaml", "deploy/kubernetes/haproxy.yaml", *patches) + page


README_SETTINGS = blocks("../README.md", "Start the site")[2]
TUTORIAL_STEPS = re.findall("(?m)^## (.*)", files("docs/tutorial.md"))
RECIPES = {
    "readme": [code("../README.md", "Start the site", "Deploy a release")],
    "production": [files("examples/production/**/*.*")],
    "sidecar": [files("examples/sidecar/**/*.*"), code("howto/containers.md", "Run the agent as a sidecar")],
    "labels": [
        files("deploy/compose/balancer.yaml", "deploy/compose/host.yaml"),
        code("howto/containers.md", "Run on several hosts", "Deploy a new version"),
        README_SETTINGS,
    ],
    "hosts": [code(TUTORIAL, *TUTORIAL_STEPS), files("deploy/systemd/gossip-agent.service")],
    "swarm": [files("deploy/swarm/stack.yaml", "docs/howto/swarm.md"), README_SETTINGS],
    "nomad": [files("deploy/nomad/*"), code("howto/nomad.md", "Write the settings", "Start the site")],
    "kubernetes": [kubernetes()],
}
"""What a reader copies and types."""

OTHERS = "others"
NEEDS = {
    "no other site can join": {OTHERS: [r"GOSSIP_LABEL|gossip[-_.]key"]},
    "a page keeps its files": {OTHERS: ['page_cookie = "gossip_page"']},
    "a broken release stops without visitors": {
        OTHERS: ["update web --check / --check-assets --soak"],
        "production": [r"update web --check \S+ --soak"],  # another backend serves its files
        "sidecar": ['health_check = "/"', "gossip ready"],
        "hosts": ['health_check = "/', r"gossip deploy .*\|\| break"],
        "swarm": ['health_check = "/"', "gossip, ready", "start-first, failure_action: rollback"],
        "nomad": ['health_check += "/', r'health_check_host = "\w', "auto_revert += true"],
        "kubernetes": ["--check=/", "GOSSIP_LB_HEALTH_CHECK"],
    },
    "a missing file removes no password": {
        OTHERS: ["haproxy:/run/haproxy"],  # the volume has the record of the file
        "hosts": [],
        # An orchestrator also starts load balancers that have no record yet.
        "swarm": [r"GOSSIP_LB_CONFIG: .?\$\{LB_CONFIG", "LB_CONFIG=/etc/gossip/lb.toml"],
        "kubernetes": [r"GOSSIP_LB_CONFIG\b.*/lb.toml"],
        "nomad": [r"GOSSIP_LB_CONFIG\b.*/lb.toml", 'lb_config += "lb.toml"'],
    },
    "the application sees the client's address": {
        OTHERS: ['"80:8080"'],
        "labels": [r"haproxy\s+network_mode: host"],
        "hosts": ["enable --now haproxy"],
        "swarm": ["8080, .*mode: host", "8443, .*mode: host"],
        "nomad": ["static = var.http_port"],
        "kubernetes": ["externalTrafficPolicy, value: Local"],
    },
}
"""The patterns that each recipe must contain for each guarantee."""
DRAINS = {
    "sidecar": "stop $1-agent &&",
    "labels": "./update web",
    "hosts": "Before=gossip-agent.service",
    "kubernetes": "gossip, leave",
}
"""What starts the drain in the recipes in which the application's stop signal bypasses the agent."""


def text_of(recipe: str) -> str:
    return re.sub(r"(?m)(^| )#.*", "", "\n".join(RECIPES[recipe]))


def seconds(recipe: str, setting: str) -> int:
    found = re.search(rf"(?:{setting})(?:, value)?\W+(\d+)", text_of(recipe))
    assert found, f"{recipe} lacks {setting}"
    return int(found[1])


@pytest.mark.parametrize("recipe", RECIPES)
@pytest.mark.parametrize("guarantee", NEEDS)
def test_recipe_has_the_settings_of_the_guarantee(recipe, guarantee):
    patterns = NEEDS[guarantee].get(recipe, NEEDS[guarantee][OTHERS])
    assert [pattern for pattern in patterns if not re.search(pattern, text_of(recipe))] == []


@pytest.mark.parametrize("recipe", DRAINS)
def test_application_is_drained_before_its_stop_signal(recipe):
    assert DRAINS[recipe] in text_of(recipe)


# With labels, no agent leaves when a container stops.
@pytest.mark.parametrize("recipe", [name for name in RECIPES if name != "labels"])
def test_planned_stop_has_time_for_a_slow_post(recipe):
    drain = seconds(recipe, "GOSSIP_(?:UNIT_)?LEAVE_TIMEOUT")
    assert drain > GRACE_PERIOD + SLOW_POST
    stop = seconds(recipe, STOP_TIMEOUT)
    assert stop >= drain + SHUTDOWN


@pytest.mark.parametrize("recipe", ["swarm", "nomad", "kubernetes"])
def test_load_balancer_of_a_cluster_has_time_for_a_slow_post(recipe):
    assert seconds(recipe, "GOSSIP_LB_STOP_TIMEOUT") > SLOW_POST


def test_docker_can_restart_every_container_by_itself():
    names = ["examples/production/compose", "examples/sidecar/compose"]
    names += [f"deploy/compose/{name}" for name in ("balancer", "host", "sidecar")]
    for text in (blocks("../README.md", "Start the site")[1], *(files(f"{name}.yaml") for name in names)):
        for service in yaml.safe_load(text)["services"].values():
            assert service["restart"] == "unless-stopped"
            assert service.get("network_mode") in (None, "host")


def test_systemd_restarts_the_application_after_a_boot_and_after_every_crash():
    assert "enable --now shop" in text_of("hosts")
    assert "Restart=always" in text_of("hosts")
    assert seconds("hosts", "RestartSec") > 2  # by default, systemd allows five starts in 10 s


def test_no_template_keeps_querying_the_nomad_servers():
    templates = re.findall(r"template \{\s+data += local\.(.*?)\}", text_of("nomad"), re.DOTALL)
    assert templates
    assert all(re.search("once += true", template) for template in templates)


def test_new_seeds_restart_no_nomad_task():
    templates = re.findall(r"local\.seeds[^}]*", text_of("nomad"))
    assert templates
    assert all('change_mode = "noop"' in template for template in templates)


def test_settings_file_of_any_name_reaches_the_load_balancer_on_a_compose_host():
    services = yaml.safe_load(files("deploy/compose/balancer.yaml"))["services"]
    assert services["haproxy"]["environment"]["GOSSIP_LB_CONFIG"] == "${LB_CONFIG:-}"
