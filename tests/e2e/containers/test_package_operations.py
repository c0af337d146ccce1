"""Operating packaged hosts under systemd: keys, reloads, reinstallation, and upgrades from a release."""

import logging
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ROOT, docker
from tests.e2e.containers.hosts import Host
from tests.e2e.containers.load import requests
from tests.e2e.containers.package_harness import (
    FOLDER,
    INSTALL_TIMEOUT,
    are_members,
    install_version,
)
from tests.e2e.containers.package_site import (
    KEY_FILE,
    SETTINGS,
    Site,
    install_site,
    replace_key,
    restart,
)
from tests.e2e.containers.released_template import (
    HTTPS_SETTINGS,
    custom_template,
    serves_certificate,
    uses_custom_template,
    write_certificate,
)
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]

AS_WWW_DATA = "setpriv --reuid www-data --regid www-data --clear-groups"

log = logging.getLogger(__name__)


def documented(page: str, heading: str) -> str:
    """Return the first block of commands below a heading of the documentation."""
    text = (ROOT / "docs" / page).read_text().partition(f"# {heading}\n")[2]
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)[0]


@pytest.fixture(scope="module")
def installed(packages: Path) -> Iterator[Site]:
    yield from install_site("operations", packages)


@pytest.fixture
def site(installed: Site) -> Iterator[Site]:
    """The installed site with a new key. The agent's settings are restored afterwards."""
    balancer, web = installed
    web.sh(f"cp {SETTINGS} /root/")
    replace_key(installed, balancer.sh("gossip keygen"))
    yield installed
    web.sh(f"cp /root/agent.env {SETTINGS}; rm -rf {KEY_FILE} /usr/sbin/policy-rc.d")


def keys_of(host: Host) -> dict[str, str]:
    """Return each key of the cluster, with the number of members that have it."""
    return dict(re.findall(r"^(\S+) +\[(\S+)]$", host.sh("gossip keys --list"), re.MULTILINE))


def test_rotated_key_survives_restarts_and_a_key_replaced_by_hand_wins(site: Site) -> None:
    balancer, web = site
    old = web.sh(f"cat {KEY_FILE}")
    output = web.sh(documented("howto/keys.md", "Rotate the key"))
    log.info(output)
    assert "note:" not in output
    (new,) = keys_of(web)
    assert new != old
    for host in site:  # one at a time, so that a host that fell back to the old key would be locked out
        host.reboot()
        eventually(lambda: are_members(*site), what="the rebooted host has rejoined")
        assert keys_of(host) == {new: "2/2"}
    for key in (balancer.sh("gossip keygen"), old):
        replace_key(site, key)
        assert keys_of(web) == {key: "2/2"}


def test_unprivileged_user_cannot_read_or_change_the_key(site: Site) -> None:
    for host in site:
        spare = host.sh("gossip keygen")
        host.sh(f"gossip keys --install {spare}")
        keys = keys_of(host)
        for option in ("--list", f"--use {spare}", f"--remove {spare}", "--install $(gossip keygen)"):
            code, output = host.attempt(f"{AS_WWW_DATA} gossip keys {option}")
            assert (code, "permission denied" in output) == (1, True), output
        log.info(output)
        assert keys_of(host) == keys
        assert "alive" in host.sh(f"{AS_WWW_DATA} gossip members")
        patterns = " ".join(f"-e {key}" for key in keys)
        search = f"grep -rlsF -D skip {patterns} /etc /run /var/lib /var/log"
        assert "keyring.json" in host.attempt(search)[1]
        assert host.attempt(f"{AS_WWW_DATA} {search}")[1] == ""


@pytest.mark.parametrize(
    "setting",
    [
        f"GOSSIP_ENCRYPT_FILE={KEY_FILE}",
        "GOSSIP_ENCRYPT_FILE=/etc/gossip/other.key",
        "GOSSIP_KEYRING_FILE=/etc/gossip/other.json",
        "GOSSIP_ENCRYPT_KEY=$key",
    ],
)
def test_key_named_in_the_settings_is_used_and_can_be_rotated(site: Site, setting: str) -> None:
    _, web = site
    web.sh(
        f'key=$(cat {KEY_FILE}); cd /etc/gossip; echo $key >other.key; echo "[\\"$key\\"]" >other.json; '
        f"echo {setting} >>{SETTINGS}"
    )
    if KEY_FILE not in setting:
        web.sh(f"rm {KEY_FILE}")
    restart(site)
    web.sh(documented("howto/keys.md", "Rotate the key"))
    rotated = keys_of(web)
    restart(site)
    assert keys_of(web) == rotated


@pytest.mark.parametrize(
    "mistake",
    [
        f"ln -s /nowhere {KEY_FILE}",
        f"mkdir {KEY_FILE}",
        f"touch {KEY_FILE}",
        f"echo GOSSIP_ENCRYPT_FILE={KEY_FILE} >>{SETTINGS}",
        f"echo GOSSIP_ENCRYPT_FILE=/nowhere >>{SETTINGS}",
    ],
)
def test_agent_does_not_start_if_the_configured_key_is_missing(site: Site, mistake: str) -> None:
    _, web = site
    web.sh(f"systemctl stop gossip-agent; rm {KEY_FILE}; {mistake}")
    assert web.attempt("systemctl start gossip-agent")[0] != 0
    assert web.sh("systemctl show -P ExecMainStatus gossip-agent") == "2"


def test_reload_applies_an_edit_or_asks_for_a_restart(site: Site) -> None:
    balancer, web = site
    web.sh(f"printf 'GOSSIP_TAGS=\"role=backend,port=81\"\\nGOSSIP_PROFILE=wan\\n' >>{SETTINGS}")
    web.sh(f"gossip keygen >{KEY_FILE}; systemctl reload gossip-agent")
    eventually(lambda: "port=81" in balancer.sh("gossip members"), what="the new tag is announced")
    warning = 'restart to apply" keys=profile,encrypt_file'
    eventually(lambda: warning in web.log("gossip-agent"), what=lambda: web.log("gossip-agent"))
    web.sh(f"sed -i /GOSSIP_TAGS/d {SETTINGS}; systemctl reload gossip-agent")
    eventually(lambda: "port=" not in balancer.sh("gossip members"), what="the removed tags are withdrawn")
    balancer.sh("echo GOSSIP_LB_LISTEN=:81 >>/etc/gossip/lb.env; systemctl reload gossip-lb")
    eventually(
        lambda: ":81" in balancer.sh("grep bind /etc/haproxy/haproxy.cfg"), what="HAProxy has the new port"
    )


def test_reinstallation_resumes_services_unless_the_policy_forbids_it(site: Site) -> None:
    balancer, web = site
    reinstall = f"apt-get install -qq -y --reinstall {FOLDER}/gossip_*.deb"
    web.sh("systemctl disable -q gossip-agent")
    for host in site:
        host.sh(reinstall, INSTALL_TIMEOUT)
    assert (balancer.is_active("gossip-lb"), balancer.is_active("gossip-agent")) == (True, False)
    assert web.is_active("gossip-agent")
    web.sh("systemctl enable -q gossip-agent; systemctl stop gossip-agent")
    web.sh("printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d")
    web.sh(reinstall, INSTALL_TIMEOUT)
    assert not web.is_active("gossip-agent")


def test_upgrade_and_downgrade_keep_edited_settings_and_drop_no_request(
    released_site: Site, tmp_path: Path, show
) -> None:
    template = tmp_path / "custom.j2"
    template.write_text(custom_template())
    (tmp_path / "lb.toml").write_text(HTTPS_SETTINGS)
    certificate = write_certificate(tmp_path / "letsencrypt")
    for name, folder in (("custom.j2", "/etc/gossip"), ("lb.toml", "/etc/gossip"), ("letsencrypt", "/etc")):
        docker("cp", str(tmp_path / name), f"{released_site[0].id}:{folder}/")
    released_site[0].sh("echo GOSSIP_LB_TEMPLATE=/etc/gossip/custom.j2 >>/etc/gossip/lb.env")
    key = released_site[0].sh("gossip keygen")
    replace_key(released_site, key)
    settings = "cat /etc/gossip/*.env; stat -c '%n %a' /etc/gossip/*"
    before = [host.sh(settings) for host in released_site]
    released_site[1].sh("systemctl start nginx")
    eventually(lambda: "UP" in released_site[0].sh("gossip-lb status"), what="the web server is in use")
    with requests((released_site[0].address, 80), 100.0) as tally:
        for folder in ("/current", FOLDER, "/current", "/current/newer", FOLDER):
            for host in released_site:
                install_version(host, folder)  # without a terminal, dpkg fails at a question
                assert host.sh("gossip --version").splitlines()[0] in host.sh(f"ls {folder}/*.deb")
            eventually(lambda: are_members(*released_site), what="both hosts are back")
            assert [host.sh(settings) for host in released_site] == before
            assert keys_of(released_site[1]) == {key: "2/2"}
            assert uses_custom_template((released_site[0].address, 80))
            assert serves_certificate(released_site[0].address, certificate)
    show(f"{tally.sent} requests, {tally.failed} failed")
    assert tally.failures == {}


def test_documented_drop_in_group_and_token_work(site: Site) -> None:
    _, web = site
    web.sh("groupadd docker")
    web.sh(documented("howto/install.md", "Let the agent read the Docker socket"))
    groups = web.sh(f"grep ^Groups /proc/{web.pid('gossip-agent')}/status").split()
    assert web.sh("getent group docker").split(":")[2] in groups
    assert "permission denied" in web.attempt(f"{AS_WWW_DATA} gossip event restart")[1]
    web.sh("useradd deploy; systemctl start nginx")  # undrain waits for the application
    web.sh(documented("security.md", "Let a user deploy"))
    for command in ("event restart", "drain", "undrain", "deploy -- true"):
        web.sh(f"runuser -u deploy -- gossip {command}")
    with_token = f"{documented('security.md', 'Require a token')}{AS_WWW_DATA} gossip keys --list"
    assert web.sh(f"cat {KEY_FILE}") in web.sh(with_token)
    assert "Authentication required" in web.attempt(f"{AS_WWW_DATA} gossip members")[1]
