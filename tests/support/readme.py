"""The commands that the README tells the reader to type."""

import re
from textwrap import dedent

from tests.support.paths import ROOT

README = ROOT / "README.md"


def blocks_of(section: str) -> list[list[str]]:
    """Return the lines of each command block in a section of the README."""
    text = README.read_text().partition(f"## {section}\n")[2].partition("\n## ")[0]
    return [dedent(block).strip().splitlines() for block in re.findall(r"```sh\n(.*?)```", text, re.DOTALL)]
