"""Keeps the hold of one command in the tags of its agent, also when that agent restarts."""

from collections.abc import Iterable, Mapping

from gossip.drain.holds import Hold, Phase, Target, holds_in, with_holds
from gossip.drain.host import AgentLostError, ClusterView, DeployHost
from gossip.drain.protocol import out_name
from gossip.errors import LocalProtocolError
from gossip.serf.tags import encode_tags

RECONNECT_TIME = 30.0
"""Seconds to wait for an agent that does not respond. A package upgrade restarts the agent."""
RECONNECT_INTERVAL = 0.1


class OwnHold:
    """The hold of one command, and that command's view of the cluster.

    Attributes:
        hold: the hold as it was last published. None before the first time and after its end.
        has_tag: False if the tags have no room for the hold. Only the services' tags are renamed then.
    """

    def __init__(self, host: DeployHost) -> None:
        self.hold: Hold | None = None
        self.has_tag = True
        self._host = host
        self._connection: int | None = None

    async def view(self, timeout: float = RECONNECT_TIME) -> ClusterView:  # noqa: ASYNC109 - no event loop
        """Return the members. If the agent has restarted, publish the hold again first.

        Raises:
            AgentLostError: the agent has not responded for `timeout` seconds.
        """
        deadline = self._host.now() + timeout
        while True:
            try:
                view = await self._host.view()
                if view.connection != self._connection and self.hold is not None:
                    await self._change(view.me.tags, self._tags_with(view.me.tags, self.hold, ()))
                    view = (await self._host.view())._replace(connection=view.connection)
            except AgentLostError:
                if self._host.now() >= deadline:
                    raise
                await self._host.sleep(RECONNECT_INTERVAL)
            else:
                self._connection = view.connection
                return view

    def was_ended(self, view: ClusterView) -> bool:
        """Return whether an operator has removed the hold with ``gossip undrain --force``."""
        return self.hold is not None and self.has_tag and self.hold.tag not in view.me.tags

    async def publish(
        self, hold: Hold | None, *, replacing: Iterable[Hold] = (), targets: Iterable[Target] = ()
    ) -> None:
        """Replace the hold with `hold`, and remove `targets` from the holds in `replacing`, in one step.

        Raises:
            AgentLostError: the agent does not accept the change for `RECONNECT_TIME`.
        """
        released = tuple(targets)
        narrowed = [(each, each.without(released)) for each in replacing]
        deadline = self._host.now() + RECONNECT_TIME
        while True:
            tags = (await self.view()).me.tags
            wanted = self._tags_with(tags, hold, narrowed)
            for tag in (target.tag for target in released if not target.endpoint):
                if out_name(tag) in wanted:  # an earlier version may have drained it, without a hold
                    wanted.setdefault(tag, wanted.pop(out_name(tag)))
            # If the change is interrupted, the agent may have the hold, and the cleanup must remove it.
            self.hold = self.hold or hold
            try:
                await self._change(tags, with_holds(wanted, holds_in(wanted)) if self.has_tag else wanted)
            except AgentLostError:
                if self._host.now() >= deadline:
                    raise
                await self._host.sleep(RECONNECT_INTERVAL)
            else:
                self.hold = hold
                return

    def _tags_with(
        self, tags: Mapping[str, str], hold: Hold | None, narrowed: Iterable[tuple[Hold, Hold | None]]
    ) -> dict[str, str]:
        holds: dict[str, Hold | None] = {each.id: each for each in holds_in(tags)}
        holds |= {before.id: after for before, after in narrowed if before.id in holds}
        if self.hold is not None:
            holds.pop(self.hold.id, None)
            tags = {self.hold.tag: self.hold.value, **tags}  # so that its services get their names back
        wanted = with_holds(tags, [each for each in (*holds.values(), hold) if each is not None])
        if hold is not None and not self.has_tag:
            del wanted[hold.tag]
        return wanted

    async def _change(self, tags: Mapping[str, str], wanted: Mapping[str, str]) -> None:
        changed = {tag: value for tag, value in wanted.items() if tags.get(tag) != value}
        deleted = [tag for tag in tags if tag not in wanted]
        if changed or deleted:
            # Load balancers get every change directly. Other hosts need only failures in time: a rollback
            # that starts before its host knows of the failure would be cancelled by that failure.
            has_failure = any(hold.phase is Phase.FAILED for hold in holds_in(changed))
            await self._host.change_tags(changed, deleted, wait=has_failure)


def has_room(tags: Mapping[str, str], hold: Hold) -> bool:
    """Return whether `hold` fits next to `tags` in all of its phases."""
    longest = hold.in_phase(Phase.DRAINING)
    try:
        encode_tags(with_holds(tags, [*holds_in(tags), longest]) | {hold.tag: f"{longest.value}!000"})
    except LocalProtocolError:
        return False
    return True
