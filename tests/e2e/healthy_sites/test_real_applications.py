"""No guard harms a real application. To see the table of a release, name its commit in ``TABLE_RELEASE``."""

import os
import re
from typing import NamedTuple

import pytest

from tests.e2e.healthy_sites.real_rows import REAL_ROWS
from tests.e2e.healthy_sites.trial import Cell
from tests.e2e.lb.namespace import run_in_namespace

pytestmark = [
    pytest.mark.soak,
    pytest.mark.haproxy,
    pytest.mark.needs("root", "netns"),
    pytest.mark.timeout(400),
]

RELEASE = os.environ.get("TABLE_RELEASE")
CELLS = (
    "wordpress.redeploy.no_cookie.eject",
    "wordpress.rollback.page_cookie.no_eject",
    "wordpress.join.sticky_cookie.eject",
    "wordpress.reload.page_cookie.eject",
    "wordpress.crashed_agent.sticky_cookie.no_eject",
    "gitea.redeploy.page_cookie.no_eject",
    "gitea.rollback.sticky_cookie.eject",
    "gitea.join.no_cookie.eject",
    "gitea.reload.sticky_cookie.no_eject",
    "gitea.crashed_agent.page_cookie.eject",
    # A NiceGUI page works only with the server that has rendered it.
    "nicegui.redeploy.sticky_cookie.eject",
    "nicegui.rollback.sticky_cookie.no_eject",
    "nicegui.join.sticky_cookie.eject",
    "nicegui.reload.sticky_cookie.no_eject",
    "nicegui.crashed_agent.sticky_cookie.eject",
    "mariadb.redeploy.sticky_cookie.eject",
    "mariadb.rollback.no_cookie.no_eject",
    "mariadb.join.page_cookie.eject",
    "mariadb.reload.page_cookie.no_eject",
    "mariadb-with-pool.crashed_agent.no_cookie.no_eject",
)


def needs_of(row):
    return pytest.mark.needs(*map(str, REAL_ROWS[row].application.programs))


def each_cell(*cells):
    return pytest.mark.parametrize(
        "cell", [pytest.param(cell, marks=needs_of(Cell.parse(cell).row)) for cell in cells]
    )


def run(folder, action, subject):
    arguments = filter(None, (action, subject, RELEASE))
    return run_in_namespace("tests.e2e.healthy_sites.real_rows", folder, *arguments)


@each_cell(*CELLS)
def test_no_event_does_harm(tmp_path, cell, show):
    show(harm := run(tmp_path, "cell", cell))
    assert harm == {}


class Output(NamedTuple):
    """Patterns for what the deploys of `real_rows.run_checks` print."""

    readme: str
    good: str
    incomplete: str


OUTPUTS = {
    "wordpress": Output(
        readme=r"warning: .* no file was checked: .* --check http://shop\.example\.com/",
        good=r"passed, covering / and [1-9]\d* files?\n",
        incomplete=r"failed: .* needs /wp-includes/\S+/style\.min\.css, which returns 404",
    ),
    "gitea": Output(
        readme=r"failed: .* needs /git/assets/.* add --check-ignore /git/assets/",
        good=r"passed, covering .*/assets/css/theme-shop\.css",
        incomplete=r"failed: .* /assets/css/theme-shop\.css .* returns 404",
    ),
    "nicegui": Output(
        readme=r"passed, covering / and [1-9]\d* files\n",
        good=r"passed, covering / and [1-9]\d* files\n",
        incomplete=r"failed: .* needs /_nicegui/\S+/nicegui\.css, which returns 404",
    ),
}


@pytest.mark.parametrize("row", [pytest.param(row, marks=needs_of(row)) for row in OUTPUTS])
def test_check_reports_its_coverage_and_rejects_a_missing_file(tmp_path, row):
    deploys = run(tmp_path, "check", row)
    exit_codes = {name: deploy["exit_code"] for name, deploy in deploys.items()}
    assert exit_codes == {
        "readme": 124 if REAL_ROWS[row].ignored else 0,
        "advised": 0,
        "good": 0,
        "incomplete": 124,
    }, deploys
    for name, pattern in OUTPUTS[row]._asdict().items():
        assert re.search(pattern, deploys[name]["output"]), deploys[name]["output"]
