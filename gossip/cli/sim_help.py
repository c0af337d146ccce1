"""The help that ``gossip sim`` and ``gossip-lb sim`` share."""

from collections.abc import Mapping

import click

from gossip.cli.help import documented

SUMMARIES = {
    "converge": "Measure convergence time by cluster size",
    "run": "Run a scenario from a TOML file",
    "swarm": "Run many generated scenarios and report violations",
    "replay": "Run the generated scenario of one seed",
}
EXAMPLES = {
    "run": "{program} sim run scenario.toml --timeline",
    "swarm": "{program} sim swarm --seeds 0..999 --jobs 4",
    "replay": "{program} sim replay 42 --trace",
}
EXIT_CODES = {
    0: "No invariant was violated.",
    1: "An invariant was violated, or the output cannot be written.",
}


def document_sim(sim: click.Group, more_summaries: Mapping[str, str] | None = None) -> None:
    """Add summaries, examples and exit codes to a ``sim`` group and its standard subcommands."""
    documented(*EXAMPLES.values(), commands={"": {**SUMMARIES, **(more_summaries or {})}})(sim)
    for name, example in EXAMPLES.items():
        documented(example, exit_codes=EXIT_CODES)(sim.commands[name])
