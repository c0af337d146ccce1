"""Generates the inputs of a node, and feeds them to it."""

from contextlib import suppress

from hypothesis import strategies as st

from gossip.errors import GossipError
from gossip.serf.queries import IncomingQuery, QueryRequest
from tests.unit.properties.strategies import HOSTILE, NAMES, PARTS, STATES
from tests.unit.recording.harness import Recorded
from tests.unit.serf.harness import ME, address_of

TAGS = st.dictionaries(st.sampled_from(["role", "\udcff", "x"]), st.sampled_from(["", "web", "w" * 600]))
PACKETS = st.tuples(
    st.just("packet"), st.lists(PARTS | HOSTILE, max_size=4), st.sampled_from(["n1", "n2", ME])
)
REQUESTS = st.builds(
    QueryRequest,
    name=st.sampled_from(["uptime", "_serf_install-key"]),
    payload=st.binary(max_size=9),
    nodes=st.lists(NAMES, max_size=2).map(tuple),
    tags=TAGS,
    timeout=st.none() | st.floats(1, 9),
)
PLACES = st.dictionaries(
    st.sampled_from(["seed", "n1"]), st.sampled_from([(), (address_of("n1"), address_of("n2"))])
)
CALLS = st.one_of(
    st.tuples(st.just("announce_join")),
    st.tuples(st.just("begin_leave")),
    st.tuples(st.just("finish_leave")),
    st.tuples(st.just("force_leave"), NAMES, st.booleans()),
    st.tuples(st.just("set_tags"), TAGS),
    st.tuples(st.just("user_event"), st.sampled_from(["a", "b" * 600]), st.binary(max_size=9), st.booleans()),
    st.tuples(st.just("push_pull_now"), st.lists(NAMES, max_size=3)),
    st.tuples(st.just("stream_ping_answered"), st.integers(0, 6)),
    st.tuples(st.just("receive_user_message"), HOSTILE | PARTS.map(lambda part: part[1:])),
    st.tuples(st.just("merge_remote_state"), STATES, st.booleans(), st.booleans()),
    st.tuples(st.just("query"), REQUESTS),
    st.tuples(st.just("respond"), st.binary(max_size=9)),
    st.tuples(st.just("stream_ping_accepted"), st.integers(0, 6)),
    st.tuples(st.just("stream_ping_failed"), st.integers(0, 6), st.text(max_size=5), st.booleans()),
    st.tuples(st.just("check_paths"), NAMES),
    st.tuples(st.just("check_member"), NAMES),
    st.tuples(st.just("send_status"), st.lists(NAMES, max_size=3)),
    st.tuples(st.just("join"), st.lists(NAMES, max_size=3), st.booleans()),
    st.tuples(st.just("keep_joining"), st.lists(NAMES, max_size=3), st.integers(0, 3)),
    st.tuples(st.just("remember_seeds"), st.lists(NAMES, max_size=3)),
    st.tuples(st.just("seeds_resolved"), st.integers(0, 3), PLACES, st.lists(NAMES, max_size=2)),
    st.tuples(st.just("contact_ended"), st.integers(0, 3), st.sampled_from(["", "refused"]), st.booleans()),
    st.tuples(st.just("move"), st.sampled_from([bytes(4), bytes(16)])),
)
WAITS = st.tuples(st.just("wait"), st.floats(0, 20))
INPUTS = st.lists(PACKETS | PACKETS | CALLS | WAITS, max_size=25)


def feed(recorded: Recorded, step: tuple[object, ...]) -> None:
    """Pass one generated input to the node, as a driver would. The node may raise if it rejects the input."""
    node, now = recorded.node, recorded.now
    match step:
        case ("packet", parts, source):
            node.receive_packet(parts, address_of(source), now)
        case ("wait", seconds):
            recorded.advance(seconds)
        case ("force_leave", name, prune):
            node.force_leave(name, prune=prune, now=now)
        case ("user_event", name, payload, coalesce):
            node.user_event(name, payload, coalesce=coalesce, now=now)
        case ("push_pull_now" | "send_status" as verb, names):
            getattr(node, verb)(names)
        case ("receive_user_message", payload):
            node.receive_user_message(payload, now)
        case ("respond", payload):
            node.respond(IncomingQuery(1, 2, "uptime", b"", "n1", bytes(4), 7946, 0, now + 1), payload, now)
        case ("stream_ping_failed", seq, reason, refused):
            node.stream_ping_failed(seq, reason, now, refused=refused)
        case ("join", seeds, replay):
            node.join(seeds, replay=replay)
        case ("keep_joining", seeds, attempts):
            node.keep_joining(seeds, interval=3.0, max_attempts=attempts, now=now)
        case ("remember_seeds", seeds):
            node.remember_seeds(seeds)
        case ("contact_ended", attempt, error, met_others):
            node.contact_ended(attempt, address_of("n1"), error, met_others=met_others, now=now)
        case ("merge_remote_state", state, initiated, replay):
            node.merge_remote_state(state, initiated=initiated, now=now, replay=replay)
        case (verb, *args):
            getattr(node, verb)(*args, now)


def feed_all(recorded: Recorded, inputs: list[tuple[object, ...]], *, settles: bool = True) -> None:
    for step in inputs:
        with suppress(GossipError):
            feed(recorded, step)
        if settles:
            recorded.settle()
