"""Reads the commands and files that the manual shows."""

import re
from textwrap import dedent

from tests.support.paths import ROOT

TUTORIAL, HTTPS, TWO_BALANCERS = "tutorial.md", "howto/https.md", "howto/two-balancers.md"
HAPROXY, ACME_CLIENTS = "howto/haproxy.md", "howto/acme-clients.md"
SHOP, API = "shop.example.com", "api.example.com"


def blocks(page: str, heading: str) -> list[str]:
    """Return the code blocks between a heading of a page in docs/ and the next heading."""
    section = re.split(r"\n##+ ", (ROOT / "docs" / page).read_text().partition(f"## {heading}\n")[2])[0]
    return [dedent(block) for block in re.findall(r"```\w+\n(.*?) *```", section, re.DOTALL)]
