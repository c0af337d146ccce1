"""The packages have a manual page for each command."""

import gzip
import runpy

from gossip.cli.commands import COMMANDS
from tests.support.readme import README


def test_each_command_has_a_page_with_its_flags(tmp_path):
    manuals = runpy.run_path(str(README.parent / "deploy/package/manuals.py"))
    manuals["write_manuals"]("gossip", "0.1", tmp_path / "man1")
    pages = {page.name for page in (tmp_path / "man1").iterdir()}
    assert {"gossip.1.gz", *(f"gossip-{name}.1.gz" for name in COMMANDS)} <= pages
    agent = gzip.decompress((tmp_path / "man1/gossip-agent.1.gz").read_bytes()).decode()
    assert r"\fB\-\-retry\-join\fP" in agent
    assert ".SH EXAMPLES\n" in agent
    assert r"gossip agent \-\-retry\-join" in agent
    assert ".SH EXIT STATUS\n" in agent


def test_balancer_pages_have_summaries_and_name_their_own_program(tmp_path):
    manuals = runpy.run_path(str(README.parent / "deploy/package/manuals.py"))
    manuals["write_manuals"]("gossip-lb", "0.1", tmp_path / "man1")
    page = gzip.decompress((tmp_path / "man1/gossip-lb-sim-replay.1.gz").read_bytes()).decode()
    assert "Run the generated scenario of one seed" in page
    assert r"gossip\-lb sim replay 42" in page
