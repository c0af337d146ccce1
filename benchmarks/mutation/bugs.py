"""Deliberate bugs for mutation testing. Each is small and plausible, and breaks one protocol rule.

The swarm of random simulator scenarios does not detect all of them:

- It misses the bugs that probes and push/pulls compensate for. `tests/unit/sim/test_isolated_mechanisms.py`
  covers those.
- Accepting an alive message with an equal incarnation does harm only if a member restarts with different
  tags, which the swarm never generates.
- Detecting a Lamport clock that ignores received times would need a new invariant: a member's status time
  must stay below the clock of the node that stores it.

A broadcast that never expires prevents the runs from starting, so that bug shows up as a hang.
"""

from dataclasses import dataclass


class BugGoneError(Exception):
    """The source text that a bug replaces does not occur exactly once in its module."""


@dataclass(frozen=True)
class Bug:
    """A bug that replaces the source text `right`, which must occur exactly once, with `wrong`."""

    name: str
    module: str  # path relative to the project root
    right: str
    wrong: str

    def put_into(self, text: str) -> str:
        """Return the module's `text` with the bug applied.

        Raises:
            BugGoneError: the module has changed, so the bug's definition must be updated.
        """
        found = text.count(self.right)
        if found != 1:
            raise BugGoneError(
                f"cannot put {self.name!r} into {self.module}: the text to replace occurs "
                f"{found} times, not once; update it in benchmarks/mutation: {self.right!r}"
            )
        return text.replace(self.right, self.wrong)


BUGS = (
    Bug(
        "accept an alive with an equal incarnation",
        "gossip/swim/member.py",
        "    (ALIVE, ALIVE): 1,\n    (ALIVE, SUSPECT): 1,\n",
        "    (ALIVE, ALIVE): 0,\n    (ALIVE, SUSPECT): 0,\n",
    ),
    Bug(
        "a suspect message revives a dead member",
        "gossip/swim/member.py",
        "    (SUSPECT, ALIVE): 0,\n",
        "    (SUSPECT, ALIVE): 0,\n    (SUSPECT, DEAD): 0,\n    (SUSPECT, LEFT): 0,\n",
    ),
    Bug(
        "confirmations never shorten a suspicion",
        "gossip/swim/suspicion.py",
        "len(self.confirmers), self.k, 0.0, self.minimum, self.maximum",
        "0, self.k, 0.0, self.minimum, self.maximum",
    ),
    Bug(
        "the same member confirms a suspicion twice",
        "gossip/swim/suspicion.py",
        " or reporter in self.confirmers:",
        ":",
    ),
    Bug(
        "the first confirmation is not re-gossiped",
        "gossip/swim/state.py",
        "if suspicion.confirm(suspect.reporter):\n",
        "if suspicion.confirm(suspect.reporter) and len(suspicion.confirmers) > 1:\n",
    ),
    Bug(
        "forget to refute",
        "gossip/swim/state.py",
        "        self._set_incarnation(max(self._me.incarnation, accused) + 1, self._me.alive.meta)\n",
        "        return\n",
    ),
    Bug(
        "a refutation is not broadcast, and spreads only by push/pull",
        "gossip/swim/state.py",
        "        self._queue.enqueue(encode(self._me.alive), key=self._me.address)\n",
        "",
    ),
    Bug(
        "refute without raising the incarnation",
        "gossip/swim/state.py",
        "self._set_incarnation(max(self._me.incarnation, accused) + 1, self._me.alive.meta)",
        "self._set_incarnation(max(self._me.incarnation, accused), self._me.alive.meta)",
    ),
    Bug(
        "a dead message is not re-gossiped",
        "gossip/swim/state.py",
        "        self._queue.enqueue(encoded or encode(dead), key=member.name, token=token)\n",
        "",
    ),
    Bug(
        "a refuted suspicion is not cancelled",
        "gossip/swim/state.py",
        "suspicion = self._drop_suspicion(member.name)\n        old_state, old_meta",
        "suspicion = self.suspicions.get(member.name)\n        old_state, old_meta",
    ),
    Bug(
        "the retransmit limit ignores the cluster size",
        "gossip/swim/config.py",
        "return ceil(LAMBDA_PER_MULT * config.retransmit_mult * log(n + 1))",
        "return config.retransmit_mult",
    ),
    Bug(
        "no retransmissions: each broadcast is sent once",
        "gossip/swim/config.py",
        "return ceil(LAMBDA_PER_MULT * config.retransmit_mult * log(n + 1))",
        "return min(1, config.retransmit_mult)",
    ),
    Bug(
        "a broadcast never expires",
        "gossip/swim/dissemination.py",
        "        if transmits >= limit:\n",
        "        if transmits < 0:\n",
    ),
    Bug(
        "no indirect probes",
        "gossip/swim/detector.py",
        "self._table.choose(self._config.indirect_checks,",
        "self._table.choose(0,",
    ),
    Bug(
        "a relay does not forward the ack",
        "gossip/swim/detector.py",
        "            self._reply(relay.requester, encode(Ack(relay.seq)))\n",
        "",
    ),
    Bug(
        "the Lamport clock ignores received times",
        "gossip/serf/lamport.py",
        "        self.time = self.after(time)\n",
        "        self.after(time)\n",
    ),
    Bug(
        "duplicate user events are not detected",
        "gossip/serf/dedup.py",
        "        return known == time and thing in things\n",
        "        return False\n",
    ),
    Bug(
        "a join intent is no newer than the leave before it",
        "gossip/serf/intents.py",
        "intent = JoinIntent(self._roster.clock.increment(), self._name)",
        "intent = JoinIntent(0, self._name)",
    ),
)
