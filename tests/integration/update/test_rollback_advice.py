"""What deploy/compose/update says about a rollback, against a model of Docker."""

import signal

import pytest

from tests.integration.update.fake_docker import FakeDocker, Release

pytestmark = pytest.mark.needs("bash")

BAD = Release("bad", check_code=1)
REBUILD = "the previous image no longer exists: to roll back, build the previous version again"


@pytest.fixture
def docker(tmp_path) -> FakeDocker:
    return FakeDocker(tmp_path / "my shop")


def command_in(output: str) -> str:
    (line,) = (line for line in output.splitlines() if "to roll back" in line and "run: " in line)
    return line.partition("run: ")[2]


def roll_back(docker: FakeDocker, output: str) -> str:
    """Paste the command in `output`, and return that command's output."""
    code, output = docker.sh(command_in(output))
    assert code == 0, output
    assert {each.release.image for each in docker.containers} == {"old"}
    return output


def stop_halfway(docker: FakeDocker) -> str:
    docker.up("running", "running")
    docker.kill_after, docker.kill_signal = "rename shop-web-2.superseded", signal.SIGTERM
    return docker.update()[1]


@pytest.mark.parametrize("soak", ["--soak 1s", "--soak=1s", "-soak 1s"])
def test_finished_update_is_rolled_back_with_its_flags_and_files_but_without_a_soak(docker, soak):
    docker.write("my prod.yaml", "user: production")
    docker.up("running", project="live", files="my prod.yaml")
    variables = "COMPOSE_PROJECT_NAME=live COMPOSE_FILE='my prod.yaml'"
    _, output = docker.update(f"--check='/?a&b' {soak} --check-assets --check-ignore /b", variables)
    assert output.endswith("update: replaced 1 of 1 containers of web\n")
    assert "Compose settings" not in output
    roll_back(docker, output)
    assert docker.checks[-1] == "admit --wait 60s --last --check /?a&b --check-assets --check-ignore /b"


@pytest.mark.parametrize("has_labels", [False, True])
@pytest.mark.parametrize(
    ("flags", "failing"),
    [
        ("--check /new", "/new"),
        ("--check / --check-assets", "--check-assets"),
        ("--check / --check-ignore /old", "--check-ignore"),
        ("--check-ignore /", "--check-ignore"),
    ],
)
def test_rollback_has_no_check_that_the_previous_release_fails(docker, has_labels, flags, failing):
    docker.release, docker.has_labels = Release("old", failing_flag=failing), has_labels
    docker.up("running")
    roll_back(docker, docker.update(f"{flags} --wait 5m")[1])
    assert docker.checks[-1].endswith("--last --wait 5m")


@pytest.mark.parametrize("state", ["exited", "restarting", "paused"])
def test_rollback_keeps_its_check_if_the_oldest_container_does_not_run(docker, state):
    docker.up(state, "running")
    assert command_in(docker.update("--check /health")[1]).endswith(" --check /health")


def test_rollback_keeps_the_check_of_a_slow_page(docker):
    docker.release = Release("old", failing_flag="--wait=0")
    docker.up("running")
    assert command_in(docker.update("--check /slow")[1]).endswith(" --check /slow")


@pytest.mark.parametrize("has_plugin", [True, False], ids=["v2", "v1"])
def test_rollback_does_not_pull_the_bad_image_again(docker, has_plugin):
    docker.write("compose.yaml", "pull_policy: always")
    docker.up("running", "running")
    docker.has_plugin, docker.pushed = has_plugin, Release("pushed") if has_plugin else None
    output = docker.update()[1]
    assert {each.release for each in docker.containers} == {docker.pushed or docker.release}
    roll_back(docker, output)


def test_rollback_fails_and_starts_nothing_if_compose_chooses_another_image(docker):
    docker.up("running")
    without_tag = command_in(docker.update()[1]).partition("&&")[2]
    docker.events.clear()
    code, output = docker.sh(without_tag)
    assert code == 1
    assert "shop-web is not the image old" in output
    assert not any(event.startswith("start") for event in docker.events)
    assert [each.name for each in docker.containers] == ["shop-web-2"]


def test_command_does_not_show_the_rpc_password(docker):
    docker.up("running")
    assert command_in(docker.update("--rpc-auth=secret")[1]).endswith(" web sha256:old --rpc-auth REDACTED")


def test_rejected_image_only_has_to_lose_its_name(docker):
    docker.up("running")
    docker.release = BAD
    assert docker.update()[1].splitlines()[-3:] == [
        "update: shop-web still names the new image, which 'docker compose up -d' would start unchecked",
        "update: to roll back, run: docker tag old shop-web",
        "update: stopped after replacing 0 of 1 containers of web. The others are unchanged.",
    ]


def test_update_that_stopped_halfway_is_rolled_back_and_nothing_is_left_to_advise(docker):
    assert "roll back" not in roll_back(docker, stop_halfway(docker))


@pytest.mark.parametrize("release", [BAD, Release("newer")], ids=["rejected", "finished"])
def test_retried_update_is_rolled_back_to_the_oldest_container(docker, release):
    stop_halfway(docker)
    docker.release = release
    roll_back(docker, docker.update()[1])


@pytest.mark.parametrize("release", [BAD, Release("new")], ids=["rejected", "finished"])
def test_deleted_image_must_be_built_again(docker, release):
    docker.up("running")
    docker.release = release
    docker.images.clear()
    code, output = docker.update()
    assert code == release.check_code
    assert REBUILD in output
    assert "docker tag" not in output


@pytest.mark.parametrize(
    ("images", "check_code", "advice"),
    [
        (["shop:1", "old"], 0, "to roll back, update to the previous image shop:1 without --soak"),
        (["old"], 0, "to roll back, update to the previous image old without --soak"),
        ([], 0, REBUILD),
        (["shop:1", "old"], 1, "the containers keep the previous image shop:1"),
    ],
    ids=["finished", "untagged", "deleted", "rejected"],
)
def test_named_release_is_never_retagged(docker, images, check_code, advice):
    previous = docker.release = Release("old", image_name="shop:1")
    docker.up("running")
    docker.images = dict.fromkeys(images, previous)
    docker.release = Release("new", image_name="shop:2", check_code=check_code)
    _, output = docker.update()
    assert advice in output
    assert "docker tag" not in output


def test_changed_settings_must_be_restored(docker):
    docker.up("running")
    docker.write("compose.yaml", "user: other")
    assert "if you have changed the Compose settings, restore them" in docker.update()[1]
    docker.write("compose.yaml", "user: third")
    _, output = docker.update()
    assert "the image is unchanged: to roll back, restore the Compose settings" in output
    assert "docker tag" not in output


def test_unchanged_release_needs_no_rollback(docker):
    docker.up("running")
    docker.release = Release("old")
    assert "roll back" not in docker.update()[1]
