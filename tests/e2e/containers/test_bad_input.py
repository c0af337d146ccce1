"""A misconfigured container prints one clear line and exits with an error code."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ComposeSite, Container, Standalone, docker
from tests.e2e.containers.site import get
from tests.e2e.containers.supervision_harness import is_ready
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

MISTAKES = [
    ("web", {"GOSSIP_ENCRYPT_FILE": "/none"}, 2, "cannot read encrypt_file /none: no such file"),
    ("haproxy", {"GOSSIP_ENCRYPT_FILE": "/none"}, 2, "cannot read encrypt_file /none: no such file"),
    ("web", {"GOSSIP_ENCRYPT_KEY": "abc"}, 2, "GOSSIP_ENCRYPT_KEY: expected base64 of 16, 24 or 32 bytes"),
    ("web", {"GOSSIP_BIND": "0.0.0.0:8000"}, 1, "cannot bind tcp 0.0.0.0:8000: address already in use"),
    ("web", {"GOSSIP_TAGZ": "a=b"}, 2, "GOSSIP_TAGZ sets nothing (did you mean GOSSIP_TAGS?)"),
    ("haproxy", {"GOSSIP_LB_LISTENN": ":80"}, 2, "sets nothing (did you mean GOSSIP_LB_LISTEN?)"),
    ("haproxy", {"GOSSIP_LB_LISTEN": "foo"}, 2, "bind 'foo': write it like *:80"),
    ("haproxy", {"GOSSIP_LB_CONFIG_PATH": "/etc/haproxy/haproxy.cfg"}, 2, "Read-only file system"),
]  # fmt: skip


def serves(balancer: Container) -> bool:
    try:
        return "host" in get((balancer.address, 8080))
    except OSError:
        return False


@pytest.mark.parametrize(("target", "variables", "code", "line"), MISTAKES)
def test_misconfigured_container_exits_with_one_clear_line(
    starter: Callable[[str], Standalone], target: str, variables: dict[str, str], code: int, line: str
) -> None:
    options = [part for key, value in variables.items() for part in ("-e", f"{key}={value}")]
    command: tuple[str, ...] = ()
    if target == "web":
        options.append("--entrypoint=init")
        command = ("python3", "/srv/app/app.py")
    with starter(target).start(*command, options=options) as container:
        eventually(lambda: not container.is_running, 60, "the container ends")
        assert container.exit_code == code
        assert line in container.logs
        assert "Traceback" not in container.logs
        assert "stopping the container" in container.logs.splitlines()[-1]


def test_config_mounted_as_a_single_file_is_rejected(
    starter: Callable[[str], Standalone], tmp_path: Path
) -> None:
    tmp_path.chmod(0o777)
    file = tmp_path / "haproxy.cfg"
    file.write_text("# mounted\n")
    mounts = ("-v", f"{tmp_path}:/etc/haproxy", "-v", f"{file}:/etc/haproxy/haproxy.cfg")
    variable = ("-e", "GOSSIP_LB_CONFIG_PATH=/etc/haproxy/haproxy.cfg")
    with starter("haproxy").start(options=(*mounts, *variable)) as container:
        eventually(lambda: not container.is_running, 60, "the container ends")
        assert container.exit_code == 2
        assert "mount the directory /etc/haproxy instead of the file" in container.logs


def test_balancer_without_a_writable_run_is_rejected(starter: Callable[[str], Standalone]) -> None:
    with starter("haproxy").start(options=("--tmpfs", "/run:ro")) as container:
        eventually(lambda: not container.is_running, 60, "the container ends")
        assert container.exit_code == 2
        assert "cannot write to /run: mount a tmpfs there" in container.logs


def test_balancer_restarted_with_a_typo_serves_its_last_servers_until_the_typo_is_corrected(
    starter: Callable[[str], Standalone], tmp_path: Path
) -> None:
    tmp_path.chmod(0o755)
    settings = tmp_path / "lb.toml"
    settings.write_text("[lb]\n")
    options = ("--network-alias", "typo-lb", "-v", "/run/haproxy", "-v", f"{tmp_path}:/etc/gossip:ro")
    with (
        starter("haproxy").start(options=options) as balancer,
        starter("web").start(options=("-e", "GOSSIP_RETRY_JOIN=typo-lb")) as web,
    ):
        eventually(lambda: balancer.execute("grep", web.id, "/run/haproxy/.lb.good"), 60, "web is saved")
        settings.write_text("[lb]\nlisen = 1\n")
        docker("restart", balancer.id)
        eventually(lambda: "haproxy keeps its last servers" in balancer.logs, 60, "the typo is reported")
        assert "unknown key 'lisen'" in balancer.logs
        eventually(lambda: serves(balancer), 60, "the site serves")
        assert not is_ready(balancer)
        settings.write_text("[lb]\n")
        eventually(lambda: is_ready(balancer), 60, "gossip-lb runs again")


def test_agents_with_different_keys_say_so_and_stay_apart(
    new_site: Callable[..., ComposeSite], tmp_path: Path
) -> None:
    key = tmp_path / "other.key"
    key.write_text("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n")
    key.chmod(0o644)
    with new_site() as site:
        site.up(web=1)
        (web,) = site.containers("web")
        stranger = Standalone(site.name, web.inspect()["Config"]["Image"], site.network)
        options = ("-v", f"{key}:/key:ro", "-e", "GOSSIP_ENCRYPT_FILE=/key")
        with stranger.start(options=options) as container:
            eventually(
                lambda: "the peer uses a different key" in container.logs,
                what="the reason is logged",
            )
            assert list(container.members()) == [container.id]
            assert container.id not in web.members()
