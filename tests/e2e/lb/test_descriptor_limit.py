"""The default wait follows the ``maxconn`` of the running HAProxy, which a start cannot always foresee."""

import time

import pytest

from lb.haproxy.api.observer import IDLE_INTERVAL
from tests.support.site import STATIC
from tests.support.waiting import eventually

pytestmark = pytest.mark.haproxy


def marks_down(balancer):
    return "on-error mark-down" in balancer.config.read_text()


def start_with_few_descriptors(site):
    program = site.folder / "haproxy"
    program.write_text('#!/bin/sh\nexec prlimit --nofile=4096 haproxy "$@"\n')
    program.chmod(0o755)
    balancer = site.add_balancer(flags={"haproxy-binary": program})
    eventually(lambda: not marks_down(balancer), what=balancer.log)
    return balancer


def test_haproxy_that_starts_later_with_few_descriptors_narrows_the_wait(site):
    balancer = start_with_few_descriptors(site)
    # While a line hides the limit of descriptors, gossip-lb must remember that limit.
    for settings in '[lb.haproxy]\nglobal_lines = ["maxconn 500"]', "":
        balancer.settings.write_text(settings)
        balancer.command("reload").check_returncode()
    assert not marks_down(balancer)


def test_restart_of_both_programs_is_no_change_that_a_rollback_would_undo(site):
    balancer = start_with_few_descriptors(site)
    site.add_host(application=STATIC)
    eventually(balancer.in_rotation)
    site.wait_until_idle()
    balancer.settings.write_text('[lb.backend.web]\nlines = ["http-response set-header X-Mistake 1"]')
    balancer.command("reload").check_returncode()
    balancer.stop_daemon()
    balancer.kill_haproxy()
    balancer.start_daemon()
    eventually(lambda: balancer.in_rotation() and not marks_down(balancer), what=balancer.log)
    site.wait_until_idle()
    balancer.command("rollback").check_returncode()
    assert "X-Mistake" not in balancer.config.read_text()


def test_maxconn_of_a_manual_edit_does_not_narrow_the_wait(site):
    balancer = site.add_balancer('[lb]\non_foreign_edit = "hold"')
    site.add_host(application=STATIC)
    eventually(balancer.in_rotation)
    site.wait_until_idle()
    original = balancer.config.read_text()
    balancer.config.write_text(original.replace("\nglobal\n", "\nglobal\n    maxconn 500\n", 1))
    balancer.ask_haproxy("reload", "m")
    eventually(lambda: "Maxconn: 500\n" in balancer.ask_haproxy("show info"))
    time.sleep(4 * IDLE_INTERVAL)  # gossip-lb polls the edited worker, and must do nothing
    new_host = site.add_host(application=STATIC)
    eventually(lambda: new_host.address in balancer.command("plan").stdout)
    changes = [line for line in balancer.command("plan").stdout.splitlines() if line.startswith("-")]
    assert not [line for line in changes if "mark-down" in line]


@pytest.mark.parametrize("line", ["maxconn 500", "fd-hard-limit 4096"])
def test_removal_of_a_low_limit_is_one_change_that_a_rollback_undoes(site, line):
    balancer = site.add_balancer(f'[lb.haproxy]\nglobal_lines = ["{line}"]')
    eventually(lambda: "  start" in balancer.command("history").stdout)  # the rollback's target
    assert not marks_down(balancer)
    balancer.settings.write_text("")
    balancer.command("reload").check_returncode()
    assert marks_down(balancer)
    balancer.command("rollback").check_returncode()
    assert line in balancer.config.read_text()
