"""``gossip sim``: run, search and replay simulated clusters, with flags in both spellings."""

from typing import TYPE_CHECKING

from gossip.cli.commands.replay_recording import replay_recording
from gossip.cli.sim_help import document_sim
from gossip.cli.simulator.command import sim_commands
from gossip.cli.simulator.converge import converge_command

if TYPE_CHECKING:
    from gossip.sim.experiment import Experiments


def _experiments() -> "Experiments":
    from gossip.sim.experiment import EXPERIMENTS

    return EXPERIMENTS


sim = sim_commands()
sim.add_command(replay_recording)
sim.add_command(converge_command(_experiments, "Simulate how long a change takes to reach all members."))
document_sim(sim, {"replay-recording": "Replay an agent's recording and compare the result"})
