"""A simulated run that a test controls step by step, and that can be saved as a replayable scenario."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from gossip.sim.run import ScenarioRun

if TYPE_CHECKING:
    from gossip.sim.actions import AnyAction
    from gossip.sim.scenario import Scenario


class Session:
    """A cluster that executes each action immediately and advances time only on request."""

    def __init__(self, scenario: Scenario) -> None:
        """Start the cluster that `scenario` describes. The scenario's actions and duration are ignored."""
        self._trial = ScenarioRun(scenario)
        self._scenario = scenario
        self._acts: list[AnyAction] = []
        self._faults_ended: float | None = None
        self._trial.start()

    @property
    def now(self) -> float:
        """The simulated time in seconds."""
        return self._trial.cluster.now

    @property
    def digest(self) -> str:
        """The hash of the trace so far."""
        return self._trial.cluster.trace.digest()

    def do(self, act: AnyAction) -> None:
        """Execute `act` now, ignoring its `at` field.

        Raises:
            InvariantViolationError: the action immediately violated an invariant.
        """
        act = replace(act, at=self.now)
        self._acts.append(act)
        self._trial.perform(act)

    def advance(self, seconds: float) -> None:
        """Advance the simulated time by `seconds`.

        Raises:
            InvariantViolationError: an invariant was violated during that time.
        """
        self._trial.advance(self.now + seconds)

    def settle(self) -> float:
        """End all faults, wait for convergence, and return how many seconds the nodes took to converge.

        Raises:
            InvariantViolationError: the nodes did not converge in time.
        """
        self._faults_ended = self.now
        return self._trial.settle()

    def scenario(self) -> Scenario:
        """Return a scenario that replays the session so far."""
        duration = self.now if self._faults_ended is None else self._faults_ended
        return replace(self._scenario, duration=duration, acts=tuple(self._acts))
