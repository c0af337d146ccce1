"""The rows of the real applications. Each trial runs in a network namespace, which has no route out.

Usage: ``python -m tests.e2e.healthy_sites.real_rows DIRECTORY ACTION SUBJECT [RELEASE]``

The action ``cell`` prints the harm in a cell. The action ``check`` prints the results of four deploys: the
good release with the README's check, and again with the flags that its error has advised, if any. Then follow
the good and the incomplete release with a check that sees the files.
"""

import re
import subprocess
import sys

from tests.e2e.healthy_sites.mariadb import MariaDb
from tests.e2e.healthy_sites.real_applications import (
    GITEA_PREFIX,
    GOOD,
    INCOMPLETE,
    Gitea,
    NiceGui,
    WordPress,
)
from tests.e2e.healthy_sites.rows import ROWS, Case, Row
from tests.e2e.healthy_sites.trial import Cell, Trial
from tests.e2e.lb.namespace import scenario_main
from tests.support.load import HOST_NAME

MARIADB = MariaDb()
REAL_ROWS = {
    "wordpress": Row(WordPress(), port=80, visits=2),
    "gitea": Row(
        Gitea(),
        routes=f'"{GITEA_PREFIX}" = "web"',
        backend=rf"lines = ['http-request replace-path ^{GITEA_PREFIX}(/|$)(.*) /\2']",
        url=f"http://{HOST_NAME}{GITEA_PREFIX}/",
        ignored=(f"{GITEA_PREFIX}/",),
        visits=2,
    ),
    "nicegui": Row(NiceGui(), visits=2),
    "mariadb": ROWS["database"]._replace(application=MARIADB, visits=2, traffic=MARIADB.logins),
    # Each login resets MariaDB's count of errors. A pool of connections needs no login for a long time.
    "mariadb-with-pool": ROWS["database"]._replace(
        application=MARIADB, visits=2, later_traffic=MARIADB.logins
    ),
}
CHECKS_THAT_SEE_FILES = {
    "wordpress": [f"http://{HOST_NAME}/"],
    "gitea": ["/", "/assets/css/theme-shop.css"],  # the page's links have the prefix that HAProxy strips
    "nicegui": ["/"],
}


def run_cell(site, text, release=None):
    # MariaDB never blocks 127.0.0.1, which Linux chooses as the source of any loopback connection.
    route = "local", f"{site.block}.0/24", "dev", "lo", "src", f"{site.block}.1"
    subprocess.run(["ip", "route", "add", *route], check=True)
    cell = Cell.parse(text)
    return Trial(site, REAL_ROWS[cell.row], cell.case, release).run()


def run_checks(site, name, release=None):
    row = REAL_ROWS[name]
    trial = Trial(site, row, Case(), release, is_quick=True)
    with trial.running_site():
        row.application.add_incomplete_release()
        readme = trial.deploy(GOOD, ignored=())
        deploys = {
            "readme": readme,
            "advised": trial.deploy(GOOD, ignored=re.findall(r"--check-ignore (\S+)", readme.stderr)),
            "good": trial.deploy(GOOD, pages=CHECKS_THAT_SEE_FILES[name]),
            "incomplete": trial.deploy(INCOMPLETE, up_timeout=20, pages=CHECKS_THAT_SEE_FILES[name]),
        }
    return {key: {"exit_code": done.returncode, "output": done.stderr} for key, done in deploys.items()}


if __name__ == "__main__":
    action = {"cell": run_cell, "check": run_checks}[sys.argv[2]]
    scenario_main(lambda site: action(site, *sys.argv[3:]))
