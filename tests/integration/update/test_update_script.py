"""The decisions of deploy/compose/update, against a model of Docker."""

import os
import shutil
import signal
from shlex import quote

import pytest

from gossip.cli.commands.ready import admit
from gossip.deploy.outcome import AWAITS_ADMISSION
from tests.integration.update.fake_docker import UPDATE, FakeDocker, Release

pytestmark = pytest.mark.needs("bash")

PRODUCTION = "compose.yaml:prod.yaml"


@pytest.fixture
def docker(tmp_path) -> FakeDocker:
    return FakeDocker(tmp_path / "my shop")


def assert_serving(docker: FakeDocker, *images: str) -> None:
    """Assert that the service has exactly these containers, and that they serve even after a restart."""
    assert [each.release.image for each in docker.containers] == list(images)
    for container in docker.containers:
        assert container.status == "running"
        assert "." not in container.name
        assert not container.is_drained
        assert not docker.would_start_drained(container)


def succeed(docker: FakeDocker, flags: str = "", variables: str = "") -> str:
    code, output = docker.update(flags, variables)
    assert code == 0, output
    return output


def follow_advice(docker: FakeDocker, output: str) -> None:
    code, output = docker.sh(output.partition("run: ")[2])
    assert code == 0, output
    assert "warning" not in output


def test_each_check_names_the_old_container_the_accepted_ones_and_the_last_step(docker):
    docker.up("running", "running")
    command = f"{quote(str(UPDATE))} web sha256:old --renew-anon-volumes"
    lines = succeed(docker, "--renew-anon-volumes --soak 1s").splitlines()
    assert [line for line in lines if "still waiting" not in line] == [  # virtual time passes quickly
        "update: checking the new container shop-web-3",
        "update: draining and removing the old container shop-web-2",
        "update: checking the new container shop-web-4",
        "update: draining and removing the old container shop-web-1",
        f"update: to roll back, run: docker tag old shop-web && {command}",
        "update: replaced 2 of 2 containers of web",
    ]
    assert docker.checks == [
        "admit --wait 60s --replaces=shop-web-2 --soak 1s",
        "admit --wait 60s --accepted=shop-web-3 --replaces=shop-web-1 --last --soak 1s",
    ]
    assert_serving(docker, "new", "new")


def test_labelled_container_is_held_even_in_swarm_mode_and_the_old_one_is_drained_before_it_stops(docker):
    docker.has_labels = docker.is_swarm = True
    docker.up("running")
    assert "warning" not in succeed(docker)
    assert [event for event in docker.events if not event.startswith("rename")] == [
        "create shop-web-2",
        *(f"{verb} shop-web-2.pending" for verb in ("start", "admit")),
        *(f"{verb} shop-web-1.superseded" for verb in ("drain", "stop", "undrain", "rm")),
    ]


def test_swarm_mode_warns_and_leaves_no_name_that_drains_a_container(docker):
    docker.is_swarm = True
    docker.up("running")
    assert "Swarm mode, so clients reach a new container before its check" in succeed(docker)
    assert_serving(docker, "new")


@pytest.mark.parametrize("states", ["restarting", "exited", "created", "paused", "exited running"])
def test_old_containers_are_replaced_in_any_state_and_never_started(docker, states):
    docker.up(*states.split())
    succeed(docker)
    assert_serving(docker, *("new" for _ in states.split()))
    assert "start shop-web-1" not in docker.events
    assert next(event for event in docker.events if event.startswith("rm")) == "rm shop-web-1.superseded"


def test_hook_runs_next_to_a_stopped_container(docker):
    docker.write("compose.yaml", "post_start:")
    docker.up("exited")
    succeed(docker)
    assert [event for event in docker.events if "hook" in event] == ["hook shop-web-2.unchecked"]
    assert_serving(docker, "new")


@pytest.mark.parametrize(
    ("release", "exit_code", "reason"),
    [
        (Release("bad", check_code=1), 1, "not ready"),
        (Release("bad", check_code=2), 2, "not ready"),
        (Release("bad", check_code=137), 1, "the new container or its agent may have restarted"),
        (Release("bad", crashes=True), 1, "has exited (status restarting, exit code 3, restarts 1)"),
        (Release("bad", has_agent=False), 1, "has neither"),
    ],
    ids=["check", "flag", "restart", "crash", "no-agent"],
)
def test_rejected_release_is_removed_with_a_reason_and_changes_nothing(docker, release, exit_code, reason):
    docker.up("running", "exited")
    docker.release = release
    code, output = docker.update()
    assert code == exit_code
    assert reason in output
    assert "the application's log" in output
    assert "Only 1 of 2 are running" in output
    assert {each.name: each.status for each in docker.containers} == {
        "shop-web-1": "running",
        "shop-web-2": "exited",
    }


@pytest.mark.parametrize(
    ("has_labels", "steps"), [(False, "drain logs stop rm"), (True, "drain logs drain stop undrain rm")]
)
def test_rejected_container_gets_a_short_drain_first(docker, has_labels, steps):
    docker.has_labels = has_labels
    docker.up("running")
    docker.release = Release("bad", check_code=1)
    docker.update()
    assert " ".join(event.split()[0] for event in docker.events) == f"create rename start admit {steps}"


def test_successor_of_a_stopped_container_gets_the_default_check_too(docker):
    docker.up("exited")
    (stopped,) = docker.containers
    succeed(docker)
    assert docker.checks == [f"admit --wait 60s --replaces={stopped.id} --last"]


@pytest.mark.parametrize("indent", [None, 0, 4])
@pytest.mark.parametrize(("has_labels", "name"), [(False, "shop-web-1"), (True, "web=shop-web-1:80")])
def test_layout_of_the_agents_json_does_not_matter(docker, indent, has_labels, name):
    docker.json_indent, docker.has_labels = indent, has_labels
    docker.up("running")
    succeed(docker)
    assert [flag for flag in docker.checks[0].split() if "replaces" in flag] == [f"--replaces={name}"]


@pytest.mark.parametrize(
    ("state", "event", "survivor"),
    [
        ("running", "create shop-web-2", "old"),
        ("running", "start shop-web-2.unchecked", "old"),
        ("running", "rename shop-web-1.superseded", "new"),
        ("running", "stop shop-web-1.superseded", "new"),
        ("restarting", "start shop-web-2.unchecked", "new"),
    ],
)
def test_next_update_cleans_up_after_a_kill(docker, state, event, survivor):
    docker.up(state)
    docker.kill_after = event
    assert docker.update()[0] == -signal.SIGKILL
    docker.write("compose.yaml", "network_mode: host")  # so that the update ends after its clean-up
    assert docker.update()[0] == 2
    assert_serving(docker, survivor)


def test_signal_after_the_check_finishes_that_replacement(docker):
    docker.up("running", "running")
    docker.kill_after, docker.kill_signal = "rename shop-web-2.superseded", signal.SIGTERM
    assert "stopped after replacing 1 of 2" in docker.update()[1]
    assert_serving(docker, "old", "new")


def test_closed_output_leaves_no_unchecked_container(docker):
    docker.up("running")
    reader, writer = os.pipe()
    os.close(reader)
    code, _ = docker.sh(f"exec '{UPDATE}' web", writer)
    os.close(writer)
    assert code == 141
    assert_serving(docker, "old")


def healthy_after_80s(age: float) -> str:
    return "starting" if age < 10 else "unhealthy" if age < 80 else "healthy"


@pytest.mark.parametrize(
    ("old_health", "test", "flags", "image", "message"),
    [
        ("healthy", "curl", "--wait=10s", "old", "has not passed its Docker health check in 15 s"),
        ("none", "curl", "--wait 0", "old", "has not passed its Docker health check in 5 s"),
        ("healthy", "curl", "--wait 1m30s", "new", "waiting up to 95 s"),
        ("healthy", "curl", "--wait 0s --check /", "new", "replaced 1 of 1"),
        ("healthy", "gossip ready", "--wait 0s", "new", "replaced 1 of 1"),
        ("unhealthy", "curl", "", "new", "but the old containers are not healthy either"),
    ],
)
def test_docker_health_check_decides_before_the_admission(docker, old_health, test, flags, image, message):
    docker.release = Release("old", health=lambda _: old_health)
    docker.up("running")
    docker.release = Release("new", health=healthy_after_80s, health_test=test)
    assert message in docker.update(flags)[1]
    assert bool(docker.checks) == (image == "new")
    assert_serving(docker, image)


@pytest.mark.parametrize(
    ("started_with", "variables", "exit_code"),
    [
        ({"files": PRODUCTION}, "", 2),
        ({"files": "prod/compose.yaml"}, "", 2),
        ({"env_files": "bob's prod.env"}, "COMPOSE_FILE=compose.yaml", 2),
        ({"files": PRODUCTION, "project": "live"}, "", 1),
    ],
    ids=["file", "same-name", "env-file", "project"],
)
def test_forgotten_flag_of_compose_is_refused_with_a_command_that_works(
    docker, started_with, variables, exit_code
):
    docker.has_plugin = False
    for name in ("prod.yaml", "prod/compose.yaml", "bob's prod.env"):
        docker.write(name, "user: production")
    docker.up("running", **started_with)
    code, output = docker.update("--check '/?a&b'", variables)
    assert (code, docker.events) == (exit_code, [])
    assert "up -d" not in output
    follow_advice(docker, output)
    assert docker.checks[0].endswith("--check /?a&b")
    assert "production" in docker.containers[0].settings


def test_forgotten_file_is_noticed_for_a_service_with_a_profile(docker):
    docker.write("compose.yaml", "profiles:")
    docker.write("prod.yaml", "user: production")
    docker.up("running", files=PRODUCTION)
    assert "would lose the settings in prod.yaml" in docker.update()[1]


@pytest.mark.parametrize("copy", [os.rename, os.symlink, shutil.copytree])
def test_checkout_may_move(docker, tmp_path, copy):
    docker.up("running")
    copy(docker.directory, tmp_path / "current")
    docker.directory = tmp_path / "current"
    assert "started with" not in succeed(docker)


@pytest.mark.parametrize("kind", ["", ".override"])
def test_new_checkout_may_give_a_file_another_default_name(docker, tmp_path, kind):
    old, new = f"docker-compose{kind}.yml", f"compose{kind}.yaml"
    (docker.directory / new).unlink(missing_ok=True)
    docker.write(old, "user: old")
    docker.up("running")
    docker.directory = shutil.copytree(docker.directory, tmp_path / "next", ignore=lambda *_: [old])
    docker.write(new, "user: new")
    assert "warning" not in succeed(docker)
    assert "user: new" in docker.containers[0].settings


def test_file_that_only_another_checkout_has_is_missed_but_not_advised(docker, tmp_path):
    docker.write("prod.yaml", "user: production")
    docker.up("running", files=PRODUCTION)
    docker.directory = shutil.copytree(docker.directory, tmp_path / "next", ignore=lambda *_: ["prod.yaml"])
    code, output = docker.update()
    assert (code, docker.events) == (2, [])
    assert "would lose the settings" in output
    assert "COMPOSE_FILE=" not in output


def test_override_file_that_the_start_has_skipped_must_be_named(docker):
    docker.write("compose.override.yaml", "user: development")
    docker.up("running", files="compose.yaml")
    code, output = docker.update()
    assert (code, docker.events) == (2, [])
    follow_advice(docker, output)
    assert "development" not in docker.containers[0].settings
    assert "its settings change" in succeed(
        docker, variables="COMPOSE_FILE=compose.yaml:compose.override.yaml"
    )


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("COMPOSE_FILE=compose.yaml", "so its settings change"),
        ("rm prod.yaml;", "prod.yaml, which no longer exists"),
        (": >prod.yaml;", "replaced 1 of 1"),
    ],
)
def test_file_may_be_omitted_on_purpose_or_if_it_has_no_effect(docker, change, message):
    docker.write("prod.yaml", "user: production")
    docker.up("running", files=PRODUCTION)
    assert message in succeed(docker, variables=change)


def test_changed_network_is_refused_before_compose_stops_the_containers(docker):
    docker.up("running")
    docker.has_changed_network = True
    code, output = docker.update()
    assert (code, docker.events) == (2, [])
    assert "a network of web has changed" in output


def test_service_that_runs_nowhere_is_to_be_started(docker):
    assert docker.update() == (1, "update: web has no containers: start it with 'docker compose up -d'\n")


def test_unchanged_release_is_reported_unless_a_setting_has_changed(docker):
    docker.up("running")
    docker.release = Release("old")
    assert "nothing has changed" in succeed(docker).splitlines()[-1]
    docker.write("compose.yaml", "user: other")
    assert "nothing has changed" not in succeed(docker)


def test_skipped_migrations_and_hooks_are_named(docker):
    docker.write(
        "compose.yaml",
        "depends_on:",
        *("  db:", "    condition: service_healthy"),
        *("  migrate:", "    condition: service_completed_successfully"),
        "pre_start:",
        *("  - command:", "      - chown", "      - /data", "    image: tools"),
        *("  - command:", "      - seed"),
    )
    docker.up("running")
    warnings = [line.split(": ")[2] for line in succeed(docker).splitlines() if "warning" in line]
    assert warnings == [
        "update does not run the one-off service migrate (docker compose run --rm migrate)",
        "update does not run pre_start hook 1 (chown /data)",
        "update does not run pre_start hook 2 (seed)",
    ]


@pytest.mark.parametrize(
    "flags", ["--help", "-h", "-help", "--help=true", "--check / -h", "--soak --help 1s"]
)
def test_help_in_any_position_changes_nothing(docker, flags):
    docker.up("running")
    assert succeed(docker, f"{flags} >&2").startswith("usage: update")
    assert docker.events == []


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ("--chek /", "unknown flag --chek"),
        ("--check / -sok=1s", "unknown flag -sok"),
        ("--version", "unknown flag --version"),
        ("api", "unexpected argument api"),
        ("--check", "--check needs a value"),
        ("--role-tag --check=/", "--role-tag needs a value"),
        ("--check health", "write a path"),
        ("--check '/a b'", "write a path"),
        ("--check /café", "write a path"),
        ("--check '/a\tb'", "write a path"),
        ("--check-ignore static", "write the beginning of a path"),
        ("--check-ignore '/a?b'", "write the beginning of a path"),
        ("--check-ignore '/a b'", "write the beginning of a path"),
        ("--remember=x", "write true or false"),
        ("-last=", "write true or false"),
        ("--check --soak 1s", "write a path"),
        ("--soak=10sec", "write a duration"),
        ("--wait ''", "write a duration"),
    ],
)
def test_bad_flag_is_refused_before_the_first_change(docker, flags, reason):
    docker.up("running", "paused")
    code, output = docker.update(flags)
    assert (code, len(output.splitlines()), docker.events) == (2, 1, [])
    assert reason in output


def test_every_flag_of_admit_is_passed_on(docker):
    values = {"DURATION": "1m0.5s", "PATH": "http://shop/a?b=c", "PREFIX": "/static/"}
    words = (
        each.opts[0] + ("" if each.is_flag else f" {values.get(each.metavar, 'x')}") for each in admit.params
    )
    flags = " ".join([*words, "-soak=10", "-check", "/", "--remember=false"])
    docker.up("running")
    succeed(docker, flags)
    assert docker.checks[0].endswith(flags)


def test_empty_check_does_not_replace_the_health_check_of_docker(docker):
    docker.up("running")
    docker.release = Release("bad", health=lambda _: "unhealthy")
    assert docker.update("--check ''")[0] == 1
    assert_serving(docker, "old")


def test_health_check_that_awaits_the_admission_is_skipped(docker):
    docker.up("running")
    docker.release = Release("new", health=lambda _: "unhealthy", health_code=AWAITS_ADMISSION)
    succeed(docker, "--wait 0s")
    assert_serving(docker, "new")


def test_health_check_of_version_0_12_that_awaits_the_admission_is_skipped(docker):
    docker.up("running")
    output = "not ready: web not in rotation (lb: drained)"
    docker.release = Release("new", health=lambda _: "unhealthy", health_output=output)
    succeed(docker, "--wait 0s")
    assert_serving(docker, "new")


def test_assets_without_a_page_are_refused_before_any_change(docker):
    docker.up("running")
    code, output = docker.update("--check-assets")
    assert (code, docker.events) == (2, [])
    assert "add --check PATH" in output
