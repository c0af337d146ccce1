"""The default wait follows the ``maxconn`` of the running HAProxy, which a start cannot always foresee."""

import pytest

from tests.support.waiting import eventually

pytestmark = pytest.mark.haproxy


def marks_down(balancer):
    return "on-error mark-down" in balancer.config.read_text()


def test_haproxy_that_starts_later_with_few_descriptors_narrows_the_wait(site):
    program = site.folder / "haproxy"
    program.write_text('#!/bin/sh\nexec prlimit --nofile=4096 haproxy "$@"\n')
    program.chmod(0o755)
    balancer = site.add_balancer(flags={"haproxy-binary": program})
    eventually(lambda: not marks_down(balancer), what=balancer.log)


def test_wait_is_no_longer_narrowed_once_a_low_limit_is_removed(site):
    balancer = site.add_balancer('[lb.haproxy]\nglobal_lines = ["fd-hard-limit 4096"]')
    assert not marks_down(balancer)
    balancer.settings.write_text("")
    balancer.command("reload").check_returncode()
    eventually(lambda: marks_down(balancer), what=balancer.log)
