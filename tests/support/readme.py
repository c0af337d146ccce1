"""The commands that the README and the manual tell the reader to type."""

import re
from pathlib import Path
from textwrap import dedent

from tests.support.paths import ROOT

README = ROOT / "README.md"


def blocks_of(page: Path, section: str) -> list[list[str]]:
    """Return the lines of each command block in a section of `page`."""
    text = page.read_text().partition(f"## {section}\n")[2].partition("\n## ")[0]
    return [dedent(block).strip().splitlines() for block in re.findall(r"```sh\n(.*?)```", text, re.DOTALL)]


def session_of(page: Path, heading: str) -> tuple[list[str], list[str]]:
    """Return the commands of the first terminal session after `heading`, and the lines of their output."""
    text, *_ = re.findall(r"```console\n(.*?)```", page.read_text().partition(f"# {heading}\n")[2], re.DOTALL)
    lines = text.splitlines()
    return [line[2:] for line in lines if line.startswith("$ ")], [x for x in lines if not x.startswith("$ ")]
