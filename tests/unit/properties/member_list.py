"""What holds for a node's member list after every input, whatever that input was."""

from gossip.serf import effects
from gossip.serf.members import MemberStatus
from gossip.wire.messages import MemberState

STATUS_AFTER = {
    effects.MemberJoined: MemberStatus.ALIVE,
    effects.MemberLeaving: MemberStatus.LEAVING,
    effects.MemberLeft: MemberStatus.LEFT,
    effects.MemberFailed: MemberStatus.FAILED,
}
PRESENT = (MemberStatus.ALIVE, MemberStatus.LEAVING)


class Subscriber:
    """Keeps a member list from the emitted events alone, as a load balancer or an event handler does."""

    def __init__(self):
        self.statuses, self.details = {}, {}

    def follow(self, emitted):
        for event in emitted:
            if isinstance(event, effects.MemberReaped):
                del self.statuses[event.member.name], self.details[event.member.name]
            if isinstance(event, effects.MemberJoined | effects.MemberUpdated):
                self.details[event.member.name] = event.member.address, event.member.tags
            if status := STATUS_AFTER.get(type(event)):
                assert self.statuses.get(event.member.name) is not status, f"{event} is repeated"
                self.statuses[event.member.name] = status

    def check(self, node):
        members = node.members()
        _equal("statuses from events", self.statuses, {each.name: each.status for each in members})
        _equal(
            "details from events", self.details, {each.name: (each.address, each.tags) for each in members}
        )
        check_indexes(node)


def check_indexes(node):
    """Compare everything that a node with few departures derives from its member list with that list."""
    members, table = node.members(), node.swim.table
    present = {each.name: each.address for each in members if each.status in PRESENT}
    _equal("notable members", set(node.notable_members()), set(members))
    _equal("live members", node.count_alive(), len(present))
    present.pop(node.name, None)
    _equal("saved peers", {peer.name: peer.address for peer in node.saved_state().peers}, present)
    _equal("probed members", {each.name: each.address for each in table.live_peers(len(table))}, present)
    _equal("ring size", len(table), len(table.by_name))
    for name in present:
        _equal(f"tags of {name}", node.member(name).alive.meta, table.by_name[name].alive.meta)
    for address, name in table.name_at.items():
        _equal(f"address of {name}", address, table.by_name[name].address)
    suspects = {name for name, each in table.by_name.items() if each.state is MemberState.SUSPECT}
    _equal("suspects", set(node.suspects()), suspects)
    queues, backlog = (node.swim.queue, *node._broadcasts.queues), node.swim._backlog
    queued = [each for queue in queues for tier in queue.tiers for stack in tier.values() for each in stack]
    _equal("queued broadcasts", (backlog.queued, sum(map(len, queues))), (len(queued), len(queued)))
    _equal("unsent broadcasts", backlog.unsent, sum(not each.transmits for each in queued))


def _equal(what, found, expected):
    assert found == expected, f"{what}: {found}, expected {expected}"
