"""Keeps the hold of one command in the tags of its agent, also when that agent restarts.

A hold is a tag, and it also renames the tags of the services that it drains (`gossip.drain.holds`). Several
commands share the agent's tags. So each change reads the current tags, computes the wanted tags, and sends
only the difference. If the agent does not respond, the change starts again from the read.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from gossip.deploy.host import AgentLostError, ClusterView, DeployHost
from gossip.deploy.outcome import Result, RolloutError
from gossip.drain.holds import EXEMPT, REASON, Hold, Phase, Target, holds_in, with_holds
from gossip.drain.protocol import out_name
from gossip.drain.releases import with_release
from gossip.serf.tags import tags_fit

RECONNECT_TIME = 30.0
"""Seconds to wait for an agent that does not respond. A package upgrade restarts the agent."""
RECONNECT_INTERVAL = 0.1
LONGEST_CLAIM = 9999
"""The highest claim number for which a hold reserves room."""

Tags = Mapping[str, str]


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
                    await self._change(view.me.tags, self._tags_with(view.me.tags, self.hold))
                    # With the first read's connection, the next call notices a further restart.
                    view = (await self._host.view())._replace(connection=view.connection)
            except AgentLostError as error:
                await self._wait_for_agent(error, deadline)
            else:
                self._connection = view.connection
                return view

    async def _wait_for_agent(self, error: AgentLostError, deadline: float) -> None:
        """Wait until the next attempt is due, or raise `error` after the `deadline`."""
        if self._host.now() >= deadline:
            raise error
        self._host.note_wait(f"still waiting for this host's agent ({error})")
        await self._host.sleep(RECONNECT_INTERVAL)

    def require_hold(self, view: ClusterView) -> None:
        """Raise `RolloutError` if an operator has removed the hold with ``gossip undrain --force``."""
        if self.hold is not None and self.has_tag and self.hold.tag not in view.me.tags:
            raise RolloutError(Result.CANCELLED, "cancelled by an operator with 'gossip undrain'")

    async def advance(self, hold: Hold) -> None:
        """Publish a phase before the command. Unlike `publish`, this never restores a hold that was ended."""
        self.require_hold(await self.view())
        if hold != self.hold:
            await self.publish(hold)

    async def publish(
        self,
        hold: Hold | None,
        *,
        replacing: Iterable[Hold] = (),
        targets: Iterable[Target] = (),
        installed: Iterable[Target] = (),
    ) -> None:
        """Replace the hold with `hold`, in one step with the other changes.

        Args:
            hold: the new hold, or None to end it.
            replacing: other holds, from which `targets` are removed.
            targets: see `replacing`.
            installed: the services that now run the release of this command's hold.

        Raises:
            AgentLostError: the agent does not accept the change for `RECONNECT_TIME`.
        """
        replacing, targets, installed = tuple(replacing), tuple(targets), tuple(installed)
        deadline = self._host.now() + RECONNECT_TIME
        while True:
            tags = (await self.view()).me.tags
            with_hold = self._tags_with(tags, hold, replacing, targets)
            with_releases = self._with_releases(with_hold, replacing, targets, installed)
            wanted = self._with_service_names(with_releases, targets)
            if self.hold is None:
                # If the change is interrupted, the agent may have the hold, and the cleanup must remove it.
                self.hold = hold
            try:
                await self._change(tags, wanted)
            except AgentLostError as error:
                await self._wait_for_agent(error, deadline)
            else:
                self.hold = hold
                return

    def _tags_with(
        self, tags: Tags, hold: Hold | None, replacing: Iterable[Hold] = (), targets: Sequence[Target] = ()
    ) -> dict[str, str]:
        """Return `tags` with `hold` as this command's hold, and without `targets` in `replacing`."""
        holds: dict[str, Hold | None] = {each.id: each for each in holds_in(tags)}
        for other in replacing:
            if other.id in holds:
                holds[other.id] = other.without(targets)  # None if it has no target left
        if self.hold is not None:
            holds.pop(self.hold.id, None)
            tags = {self.hold.tag: self.hold.value, **tags}  # so that its services get their names back
        wanted = with_holds(tags, [each for each in (*holds.values(), hold) if each is not None])
        if hold is not None and not self.has_tag:
            return {tag: value for tag, value in wanted.items() if tag not in hold.tags}
        return wanted

    def _with_releases(
        self, tags: Tags, replacing: Iterable[Hold], targets: Sequence[Target], installed: Iterable[Target]
    ) -> Tags:
        """Name the releases that failed deploys have left on `targets`, and this hold's on `installed`."""
        for other in replacing:
            if other.phase is Phase.FAILED:
                tags = with_release(tags, filter(other.includes, targets), other.release)
        if self.hold is None:
            return tags
        return with_release(tags, installed, self.hold.release)

    def _with_service_names(self, tags: Tags, targets: Iterable[Target]) -> Tags:
        """Undo the renaming of the tags of `targets`. A drain without room for its hold leaves only that."""
        result = dict(tags)
        for target in targets:
            drained_name = out_name(target.tag)
            if not target.endpoint and drained_name in result:
                value = result.pop(drained_name)
                result.setdefault(target.tag, value)
        if not self.has_tag:
            return result
        return with_holds(result, holds_in(result))  # renames the services that are still held

    async def _change(self, tags: Tags, wanted: Tags) -> None:
        if not tags_fit(wanted):
            wanted = _without_details(wanted, REASON)
        if not tags_fit(wanted):
            wanted = _without_details(wanted, EXEMPT)
        changed = {tag: value for tag, value in wanted.items() if tags.get(tag) != value}
        deleted = [tag for tag in tags if tag not in wanted]
        if changed or deleted:
            # Load balancers get every change directly. Other hosts need only failures in time: a rollback
            # that starts before its host knows of the failure would be cancelled by that failure.
            has_failure = any(hold.phase is Phase.FAILED for hold in holds_in(changed))
            await self._host.change_tags(changed, deleted, wait=has_failure)


def has_room(tags: Tags, hold: Hold) -> bool:
    """Return whether `hold` and its release fit next to `tags`, in all phases of the hold."""
    longest = replace(hold, phase=Phase.DRAINING, claim=LONGEST_CLAIM, keeps_serving=True)
    needed = _without_details(with_holds(tags, [*holds_in(tags), longest]), REASON, EXEMPT)
    return tags_fit(needed) and tags_fit(with_release(needed, hold.targets, hold.release))


def _without_details(tags: Tags, *prefixes: str) -> dict[str, str]:
    """Return `tags` without those details of the holds that have `prefixes`. They give way to other tags."""
    details = {tag for hold in holds_in(tags) for tag in hold.tags if tag.startswith(prefixes)}
    return {tag: value for tag, value in tags.items() if tag not in details}
