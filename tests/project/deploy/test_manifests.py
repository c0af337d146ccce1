"""The manifests in deploy/ and the Compose files are valid for the published schemas and parsers."""

import json
import re
import shutil
import subprocess
import tomllib
from functools import cache
from pathlib import Path

import hcl2
import kubernetes_validate
import pytest
import yaml

from gossip.agent.config.sources import load_config
from lb.settings.loader import load_lb_config
from tests.e2e.containers.clusters.node import PATH
from tests.e2e.containers.clusters.provider import NOTICE_TIME
from tests.e2e.https.manual import blocks
from tests.support.paths import ROOT

pytestmark = pytest.mark.system

DEPLOY = ROOT / "deploy"
KUSTOMIZATION = DEPLOY / "kubernetes" / "kustomization.yaml"
KUBERNETES = sorted(set((DEPLOY / "kubernetes").glob("*.yaml")) - {KUSTOMIZATION})
OLDEST_KUBERNETES = "1.29"  # the first version whose sidecars need no feature gate
FROM_ELSEWHERE = {"GOSSIP_ENCRYPT_FILE"}  # files that exist in a container only
NEEDS_KUBECTL = pytest.mark.skipif(not shutil.which("kubectl"), reason="needs the program kubectl")
NOMAD = shutil.which("nomad", path=PATH)
NEEDS_NOMAD = pytest.mark.skipif(not NOMAD, reason="needs the program nomad: see tests/README.md")
NOMAD_JOB = DEPLOY / "nomad" / "site.nomad.hcl"
RELEASED_KUSTOMIZATION = """\
resources: [gossip]
images:
  - {name: gossip-web, newName: registry.example/gossip-web, newTag: "1"}
patches:
  - target: {kind: Deployment, name: web}
    patch: |-
      - {op: replace, path: /spec/replicas, value: 10}
      - {op: replace, path: /spec/template/spec/containers/0/command, value: [shop]}
      - {op: add, path: /spec/template/spec/initContainers/0/args/-, value: --log-level=debug}
      - {op: replace, path: /spec/template/spec/initContainers/0/env/2/value, value: "role=backend,port=9000"}
  - target: {kind: Deployment, name: haproxy}
    patch: |-
      - {op: replace, path: /spec/replicas, value: 3}
"""
"""Patches that name the objects, fields and list positions of 0.5.0."""


def documents(file: Path) -> list[dict]:
    return [document for document in yaml.safe_load_all(file.read_text()) if document]


@pytest.mark.parametrize("file", KUBERNETES, ids=lambda file: file.name)
@pytest.mark.parametrize("version", [OLDEST_KUBERNETES, kubernetes_validate.latest_version()])
def test_manifests_match_the_kubernetes_schemas(file, version):
    for document in documents(file):
        kubernetes_validate.validate(document, version, strict=True)


def pods() -> list[dict]:
    found = [doc for file in KUBERNETES for doc in documents(file) if doc["kind"] == "Deployment"]
    return [deployment["spec"]["template"] for deployment in found]


def test_every_pod_is_hardened_and_a_seed():
    for template in pods():
        spec = template["spec"]
        assert template["metadata"]["labels"]["gossip/member"] == "true"
        assert spec["securityContext"]["runAsNonRoot"]
        assert not spec["automountServiceAccountToken"]
        for container in (*spec["containers"], *spec.get("initContainers", ())):
            context = container["securityContext"]
            assert context["readOnlyRootFilesystem"]
            assert not context["allowPrivilegeEscalation"]
            assert context["capabilities"]["drop"] == ["ALL"]
            # Otherwise a node asks a registry for the tag `latest`, even if it has the image.
            assert container["imagePullPolicy"] == "IfNotPresent"


def test_sidecar_outlives_the_web_server():
    (web,) = [pod["spec"] for pod in pods() if "initContainers" in pod["spec"]]
    (agent,) = web["initContainers"]
    assert agent["restartPolicy"] == "Always"
    assert "leave" in web["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]


def kustomized(folder: Path, text: str) -> dict[tuple[str, str], dict]:
    """Return the objects of a user's kustomization, by kind and name."""
    shutil.copytree(DEPLOY / "kubernetes", folder / "gossip")
    (folder / "kustomization.yaml").write_text(text)
    (folder / "lb.toml").write_text(*blocks("howto/kubernetes.md", "Write the settings"))
    command = ["kubectl", "kustomize", str(folder)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(done.stdout)}


@NEEDS_KUBECTL
def test_kustomization_that_was_written_for_a_release_still_applies(tmp_path):
    made = kustomized(tmp_path, RELEASED_KUSTOMIZATION)
    assert len(made) == sum(len(documents(file)) for file in KUBERNETES)
    web = made["Deployment", "web"]["spec"]
    assert web["replicas"] == 10
    assert web["template"]["spec"]["containers"][0]["image"] == "registry.example/gossip-web:1"
    (agent,) = web["template"]["spec"]["initContainers"]
    assert agent["env"][2] == {"name": "GOSSIP_TAGS", "value": "role=backend,port=9000"}


@NEEDS_KUBECTL
def test_https_overlay_is_valid_and_keeps_the_patches_of_the_deployment(tmp_path):
    made = kustomized(tmp_path, f"{RELEASED_KUSTOMIZATION}transformers: [gossip/https]\n")
    for document in made.values():
        kubernetes_validate.validate(document, OLDEST_KUBERNETES, strict=True)
    assert ("Deployment", "haproxy") not in made
    assert made["StatefulSet", "haproxy"]["spec"]["replicas"] == 3
    # No test's cluster enforces network policies.
    (rule,) = made["NetworkPolicy", "balancers-from-anywhere"]["spec"]["ingress"]
    assert [each["port"] for each in rule["ports"]] == [8080, 8443]


def containers(specs: list[dict]) -> dict[str, dict]:
    """Return the containers of the pods with `specs`, by name."""
    return {
        each["name"]: each for spec in specs for each in spec["containers"] + spec.get("initContainers", [])
    }


def test_pods_get_no_check_and_no_variable_that_a_release_lacked():
    """A user's application may have no /healthz, and a patch may name a variable that it has appended."""
    found = containers([pod["spec"] for pod in pods()])
    assert (len(found["agent"]["env"]), len(found["haproxy"]["env"])) == (6, 4)
    assert not [word for word in found["web"]["readinessProbe"]["exec"]["command"] if "--soak" in word]


@NEEDS_KUBECTL
def test_kubernetes_page_turns_on_the_soak_and_the_http_check_of_the_readiness_probe(tmp_path):
    made = kustomized(tmp_path, blocks("howto/kubernetes.md", "Start the site")[0])
    for document in made.values():
        kubernetes_validate.validate(document, OLDEST_KUBERNETES, strict=True)
    found = containers([made["Deployment", name]["spec"]["template"]["spec"] for name in ("web", "haproxy")])
    variables = {item["name"]: item.get("value") for item in found["haproxy"]["env"]}
    environ = {name: variables[name] for name in variables if "_LB_" in name}
    config = load_lb_config({}, tmp_path / "lb.toml", environ)
    probe = found["web"]["readinessProbe"]["exec"]["command"]
    assert {f"--check={config.health_check}", "--soak=10s"} <= set(probe)


@NEEDS_KUBECTL
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_deleted_load_balancer_outlasts_the_provider_and_then_finishes_its_requests(tmp_path, kind):
    text = blocks("howto/kubernetes.md", "Start the site")[0]
    if kind == "StatefulSet":
        text += blocks("howto/kubernetes.md", "Serve HTTPS")[0]
    spec = kustomized(tmp_path, text)[kind, "haproxy"]["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    delay = int(container["lifecycle"]["preStop"]["exec"]["command"][-1])
    variables = {item["name"]: item.get("value") for item in container["env"]}
    stop_timeout = int(variables["GOSSIP_LB_STOP_TIMEOUT"].removesuffix("s"))
    assert delay > NOTICE_TIME
    assert spec["minReadySeconds"] > NOTICE_TIME
    assert pod["terminationGracePeriodSeconds"] > delay + stop_timeout


@pytest.mark.parametrize("name", ["web", "haproxy"])
def test_pods_are_spread_and_block_neither_a_rollout_nor_a_drain(name):
    deployment, *_, budget = (each["spec"] for each in documents(DEPLOY / f"kubernetes/{name}.yaml"))
    (spread,) = deployment["template"]["spec"]["topologySpreadConstraints"]
    assert spread["labelSelector"] == deployment["selector"]
    assert spread["whenUnsatisfiable"] == "ScheduleAnyway"
    assert budget["unhealthyPodEvictionPolicy"] == "AlwaysAllow"


def test_probes_tolerate_a_node_that_is_short_of_cpu():
    found = containers([pod["spec"] for pod in pods()])
    probes = [value for each in found.values() for key, value in each.items() if key.endswith("Probe")]
    assert min(probe["timeoutSeconds"] for probe in probes if "exec" in probe) >= 60
    assert "healthcheck" not in found["haproxy"]["readinessProbe"]["exec"]["command"]  # it gives up after 2 s


def nomad_groups(folder: Path, variables: str) -> list[dict]:
    """Return the job's groups as Nomad parses them. That needs no server."""
    (folder / "site.vars").write_text(variables)
    (folder / "lb.toml").write_text(*blocks("howto/nomad.md", "Write the settings"))
    command = [
        NOMAD,
        "job",
        "run",
        "-output",
        f"-var-file={folder}/site.vars",
        shutil.copy(NOMAD_JOB, folder),
    ]
    environ = {"CHECKPOINT_DISABLE": "1", "NOMAD_ADDR": f"unix://{folder}/no-server"}
    done = subprocess.run(
        command, cwd=folder, env=environ, capture_output=True, text=True, check=False, timeout=60
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["Job"]["TaskGroups"]


def nomad_checks(group: dict) -> list[str]:
    return [check["Name"] for service in group["Services"] for check in service["Checks"] or ()]


@NEEDS_NOMAD
def test_nomad_job_with_only_a_key_has_one_task_and_no_http_check(tmp_path):
    web, haproxy = nomad_groups(tmp_path, 'key = "secret"')
    assert [task["Name"] for task in web["Tasks"]] == ["web"]
    assert nomad_checks(web) == []
    assert "GOSSIP_LB_HEALTH_CHECK" not in json.dumps(haproxy)


@NEEDS_NOMAD
def test_nomad_page_turns_on_the_soak_and_the_http_check(tmp_path):
    web, haproxy = nomad_groups(tmp_path, blocks("howto/nomad.md", "Start the site")[0])
    assert [task["Name"] for task in web["Tasks"]] == ["web", "soak"]
    assert nomad_checks(web) == ["health", "soak"]
    assert web["Services"][1]["Checks"][0]["Header"] == {"Host": ["shop.example.com"]}
    assert "gossip_page" in json.dumps(haproxy)
    assert "GOSSIP_LB_HEALTH_CHECK=/healthz" in json.dumps(haproxy)


@cache
def nomad() -> dict:
    with NOMAD_JOB.open() as file:
        return hcl2.load(file)


def nomad_value(reference: re.Match[str]) -> str:
    """Return the default of a job's variable, or "1" for a value that Nomad chooses."""
    for variable in nomad()["variable"]:
        ((name, body),) = variable.items()
        if reference[1] == "var." + name.strip('"'):
            return str(body["default"]).strip('"')
    return "1"


def environments() -> dict[str, dict[str, str]]:
    """Return the environment variables that each file sets, keyed by a label for error messages."""
    found = {
        f"kubernetes {container['name']}": {
            item["name"]: item.get("value", "10.0.0.1") for item in container["env"]
        }
        for pod in pods()
        for container in (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ()))
        if "env" in container
    }
    more = (DEPLOY / "swarm" / "stack.yaml", DEPLOY / "monitoring" / "compose.yaml")
    examples = (DEPLOY / "compose" / f"{name}.yaml" for name in ("labels", "sidecar", "two-haproxy"))
    for file in (ROOT / "compose.yaml", *examples, *more):
        with_defaults = re.sub(r"\$\{\w+:?-([^}]*)\}", r"\1", file.read_text())
        with_defaults = re.sub(r"\{\{\.[\w.]+\}\}", "1", with_defaults)  # Swarm's templates
        for name, service in yaml.safe_load(with_defaults)["services"].items():
            found[f"{file.name} {name}"] = dict(service.get("environment", {}))
    for group in nomad()["job"][0]['"site"']["group"]:
        ((name, body),) = group.items()
        found[f"nomad {name}"] = {
            key: re.sub(r"\$\{([^}]*)\}", nomad_value, value.strip('"'))
            for key, value in body["task"][0][name]["env"][0].items()
            if key.isupper()
        }
    return found


def test_every_variable_is_a_valid_setting(subtests):
    # Not parametrized, because every pytest worker would then read all files during collection.
    for name, variables in environments().items():
        ours = {key: str(value) for key, value in variables.items() if key.startswith("GOSSIP_")}
        known = {key: value for key, value in ours.items() if key not in FROM_ELSEWHERE}
        agent = {key: value for key, value in known.items() if not key.startswith("GOSSIP_LB_")}
        balancer = {key: known[key] for key in known.keys() - agent.keys()}
        with subtests.test(name):
            load_config({"node_name": "n"}, [], agent)
            load_lb_config({}, None, {"GOSSIP_LB_LISTEN": ":80"} | balancer)


def test_nomad_job_is_hcl_with_both_groups():
    groups = [name.strip('"') for group in nomad()["job"][0]['"site"']["group"] for name in group]
    assert groups == ["web", "haproxy"]


def test_members_in_nomad_get_each_other_as_seeds_with_their_ports():
    (values,) = nomad()["locals"]
    each, comma = r"{{ range .*?}}(.*){{ end }}", "{{ if $i }},{{ end }}"
    (line,) = (row for row in values["seeds"].splitlines() if row.startswith("GOSSIP_"))
    (member,) = re.findall(each, line)
    addresses = ("10.0.0.1:23456", "10.0.0.2:24567")
    shown = [
        member.replace(comma, "," if index else "").replace(
            "{{ $member.Address }}:{{ $member.Port }}", address
        )
        for index, address in enumerate(addresses)
    ]
    variable, _, seeds = re.sub(each, "".join(shown), line).partition("=")
    config = load_config({}, [], {variable: seeds, "GOSSIP_NODE_NAME": "n"})
    assert tuple(config.retry_join) == addresses
    for group in nomad()["job"][0]['"site"']["group"]:
        ((_, body),) = group.items()
        assert body["service"][0]["provider"] == '"nomad"'
        # With a second task, `nomad alloc exec` and `nomad alloc logs` need a task's name.
        (task,) = (next(iter(one.values())) for one in body["task"])
        assert [one["data"] for one in task["template"] if one.get("env")] == ["${local.seeds}"]


@pytest.mark.parametrize("unit", sorted((DEPLOY / "systemd").glob("*.service")), ids=lambda unit: unit.name)
def test_systemd_accepts_the_units(unit, tmp_path):
    if not shutil.which("systemd-analyze"):
        pytest.skip("systemd-analyze IS NOT INSTALLED: apt-get install systemd")
    # An instance of a template needs the application's unit, which it is bound to.
    (tmp_path / "shop.service").write_text("[Service]\nExecStart=/bin/true\n")
    copy = tmp_path / unit.name.replace("@.", "@shop.")
    copy.write_text(
        unit.read_text().replace("/usr/bin/gossip-lb", "/bin/true").replace("/usr/bin/gossip", "/bin/true")
    )
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(copy)],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    complaints = [line for line in done.stderr.splitlines() if copy.name in line]
    assert (done.returncode, complaints) == (0, [])


def test_images_have_the_libraries_of_the_lock_file_and_no_others():
    def pins(file: Path) -> dict[str, str]:
        return dict(re.findall(r"^([a-z0-9-]+)==(\S+) \\$", file.read_text(), re.MULTILINE))

    everything, images = pins(ROOT / "requirements" / "dev.lock"), pins(ROOT / "images" / "requirements.lock")
    assert images.items() <= everything.items()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    wanted = project["dependencies"] + project["optional-dependencies"]["lb"]
    assert {re.split(r"[<>=;]", line)[0].strip() for line in wanted} <= images.keys(), "run make lock"


def test_swarm_members_are_named_after_their_host_and_a_load_balancer_keeps_its_name():
    services = yaml.safe_load((DEPLOY / "swarm" / "stack.yaml").read_text())["services"]
    names = services["web"]["environment"]["GOSSIP_NODE_NAME"], services["haproxy"]["hostname"]
    web, balancer = (set(re.findall(r"\{\{(.*?)\}\}", name)) for name in names)
    assert (web, balancer) == ({".Node.Hostname", ".Task.ID"}, {".Node.Hostname"})
