"""``gossip sim``: run, search and replay simulated clusters, with flags in both spellings."""

from gossip.cli.commands.replay_recording import replay_recording
from gossip.cli.go_flags import SerfCommand, SerfGroup
from gossip.cli.sim_help import document_sim
from gossip.cli.simulator.command import sim_commands

sim = sim_commands(group=SerfGroup, command=SerfCommand)
sim.add_command(replay_recording)
document_sim(sim, {"replay-recording": "Replay an agent's recording and compare the result"})
