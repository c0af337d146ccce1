"""Typical backends render exactly as in golden/, so that each change of haproxy.cfg shows in a review.

A golden file has only the backend and the waiting listener. all_settings.cfg is a whole generated file.
"""

import re
from pathlib import Path

import pytest

from tests.support.rendering import plan_of, renderer_of, section

GOLDEN = Path(__file__).with_name("golden")
WAITS = {"wait_for_server": "30s"}


def generated(**table):
    return {"settings": {"backend": {"web": table}}}


def user_managed(*lines, **settings):
    file = section("defaults", ["mode http", "timeout server 30s"]) + section("backend web", lines)
    return {"settings": settings, "file": file}


CASES = {
    "generated-sticky": generated(sticky_cookie="SRV"),
    "generated-sticky-waiting": generated(sticky_cookie="SRV", **WAITS),
    "generated-page-waiting": generated(page_cookie="PAGE", **WAITS),
    "generated-own-lines": generated(lines=["balance source", "default-server inter 5s observe layer7"]),
    "generated-waiting-blocked": generated(lines=["option allbackups"], **WAITS),
    "user-managed-plain": user_managed(),
    "user-managed-tcp": user_managed("mode tcp"),
    "user-managed-own-lines": user_managed("option persist", "retries 1", "default-server inter 5s"),
    "user-managed-cookie-waiting": user_managed("cookie SRV insert indirect", **WAITS),
}


@pytest.mark.parametrize("name", CASES)
def test_no_line_changes_unnoticed(name, tmp_path):
    content = renderer_of(CASES[name], ("web",)).render(plan_of(("web",))).decode()
    sections = re.findall(r"(?m)^ *(?:backend web|listen lb:wait)\n(?: .*\n)*", content)
    expected, actual = GOLDEN / f"{name}.cfg", tmp_path / f"{name}.cfg"
    actual.write_text("\n".join(sections))
    assert actual.read_text() == expected.read_text(), f"if the change is intended: cp {actual} {expected}"
