"""The allowlist of classes in a node's serialized state. No other class is written or loaded.

A test fails if a class is added to the node's state but not to this list. Recordings store class and field
names, so a state can be restored only by a version in which those names are the same, apart from
`OPTIONAL_FIELDS`. The formats in `gossip.recording.inputs` and `gossip.recording.events` do not have that
restriction: all later versions can read them.
"""

from enum import Enum
from random import Random
from typing import get_args

from msgspec import Struct

from gossip.serf.answers import Answers
from gossip.serf.anti_entropy import AntiEntropy
from gossip.serf.balancer_search import BalancerSearch, SearchDue
from gossip.serf.broadcasts import Broadcasts, QueueCheckDue
from gossip.serf.config import SerfConfig
from gossip.serf.coordinate import CoordinateClient
from gossip.serf.dedup import RecentTimes
from gossip.serf.delegate import SerfDelegate
from gossip.serf.direct import DirectSends
from gossip.serf.dispatch import UserMessages
from gossip.serf.effects import Effect
from gossip.serf.events import UserEvents
from gossip.serf.intents import Intents
from gossip.serf.join import Attempt, Cause, Join, JoinDue, Retry
from gossip.serf.lamport import LamportClock
from gossip.serf.leave import GracefulLeave, LeaveStage, LeaveStageLate
from gossip.serf.local_state import LocalState
from gossip.serf.lost_members import LostMember, LostMembers
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import SerfNode
from gossip.serf.old_events import OldEvents
from gossip.serf.open_queries import OpenQueries, OpenQuery, QueryEnds
from gossip.serf.ping_delegate import CoordinatePings
from gossip.serf.queries import IncomingQuery, Queries
from gossip.serf.query_exchange import QueryExchange
from gossip.serf.recent_failures import ReturnPingsDue
from gossip.serf.recent_intents import Heard, RecentIntents
from gossip.serf.rejoin import AgainDue, Rejoin, RejoinDue
from gossip.serf.roster import LeaveRecheck, PruneDue, ReapDue, Roster
from gossip.serf.saved_state import KnownPeer, SavedState
from gossip.serf.seeds import SeedKind, Seeds, SeedTerms
from gossip.swim.awareness import LocalHealth
from gossip.swim.config import SwimConfig
from gossip.swim.context import Runtime
from gossip.swim.detector import FailureDetector, PingLate, ProbeDue, RelayLate, VerdictDue
from gossip.swim.dissemination import Broadcast, BroadcastQueue
from gossip.swim.evidence import Channel, Evidence, Origin, ProbeRecord
from gossip.swim.fast_gossip import FastGossip
from gossip.swim.gossip_timer import GossipDue, GossipTicker
from gossip.swim.member import Member
from gossip.swim.member_table import MemberTable
from gossip.swim.node import PushPullDue, PushPullStagger, SwimNode
from gossip.swim.path_check import PathCheck, PathCheckLate, PathChecks
from gossip.swim.piggyback import Piggyback
from gossip.swim.pings import Pings
from gossip.swim.probe import Probe
from gossip.swim.reclaim import Claim, ReclaimDue, Reclaims
from gossip.swim.relay import Relay, Relays
from gossip.swim.return_pings import ReturnPings
from gossip.swim.round_trips import RoundTrips
from gossip.swim.state import SuspicionEnds, View
from gossip.swim.suspicion import Suspicion
from gossip.swim.timers import Deadlines, Timer
from gossip.swim.unknown_peers import StrangerDue, Strangers
from gossip.swim.verification import LookAgain, Verification
from gossip.swim.versions import Versions
from gossip.wire.address import Address
from gossip.wire.coordinate_codec import Coordinate
from gossip.wire.messages import Ack, Alive, MemberState, NodeState, Ping
from gossip.wire.serf_messages import JoinIntent, LeaveIntent, PastEvent, UserEvent

PARTS: tuple[type, ...] = (
    Answers, AntiEntropy, Attempt, Broadcast, BroadcastQueue, Broadcasts, Claim, CoordinateClient,
    CoordinatePings, Deadlines, DirectSends, FailureDetector, FastGossip, GossipTicker, GracefulLeave,
    BalancerSearch, Intents, Join, OldEvents, ReturnPings,
    LamportClock, LocalHealth, LocalState, LostMembers, Member, MemberTable, OpenQueries, OpenQuery,
    PathCheck, PathChecks, Piggyback, Pings, Probe, Queries, QueryExchange, RecentIntents, RecentTimes,
    Reclaims, Rejoin, Relays, Retry, Roster, RoundTrips, Runtime, Seeds, SerfDelegate, SerfMember,
    SerfNode, Strangers, Suspicion, SwimNode, UserEvents, UserMessages, Verification, Versions, View,
)  # fmt: skip
"""Mutable classes, whose instances have an identity. Each instance is stored as one row."""

TIMERS: tuple[type[Timer], ...] = (
    AgainDue, GossipDue, JoinDue, LeaveRecheck, LeaveStageLate, LookAgain, PathCheckLate, PingLate, ProbeDue,
    PruneDue, PushPullDue, PushPullStagger, QueryEnds, QueueCheckDue, ReapDue, ReclaimDue, RejoinDue,
    RelayLate, ReturnPingsDue, SearchDue, StrangerDue, SuspicionEnds, VerdictDue,
)  # fmt: skip
"""The timer types that a node uses."""

VALUES: tuple[type[Struct], ...] = (
    Ack, Address, Alive, Coordinate, IncomingQuery, JoinIntent, LeaveIntent, NodeState, PastEvent, Ping,
    Relay, SerfConfig, SwimConfig, UserEvent, Heard, Evidence, Origin,
    ProbeRecord,
    KnownPeer, LostMember, SavedState, SeedTerms,
    *TIMERS, *get_args(Effect),
)  # fmt: skip
"""Frozen structs, which are stored inline."""

ENUMS: tuple[type[Enum], ...] = (Cause, Channel, LeaveStage, MemberState, MemberStatus, SeedKind)

OPTIONAL_FIELDS: dict[str, dict[str, object]] = {
    "SwimConfig": {
        "fast_gossip_rate": 0,
        "direct_rate": 0,
        "max_recipients": 64,
        "return_pings": 0,
        "alternate_queues": False,
        "check_names": False,
        "seek_balancer": False,
    },
    "SerfConfig": {"skip_old_events": False},
    "AntiEntropy": {"old_events": None},
    "DirectSends": {"_max_recipients": 64},
    "Join": {"_has_one_off_seeds": False},
    "Seeds": {"_terms": {}},
    "Piggyback": {"_alternates": False, "_is_upper_turn": False},
    "SerfDelegate": {"_search": None},
    "SerfNode": {"_direct": None, "_search": None},
    "SwimNode": {"_fast_gossip": None, "_return_pings": None},
}
"""Fields that a state omits while they have this value, which gives the behaviour of versions without them.

Recordings of those versions therefore replay exactly, and reach states with the same digests. A node may
contain only one distinct instance of each of these classes, because a state lists a class's fields once.
"""

METHODS = frozenset({("list", "append")})
"""The bound methods, as (class name, method name), that a node's components may hold references to."""

TUPLE, METHOD = "tuple", "method"
LIST, DICT, RANDOM = "list", "dict", "Random"

PLAIN = frozenset((type(None), bool, int, float, str, bytes))
PARTS_BY_NAME = {cls.__name__: cls for cls in PARTS}
VALUES_BY_NAME = {cls.__name__: cls for cls in VALUES}
ENUMS_BY_NAME = {cls.__name__: cls for cls in ENUMS}
KIND = {cls: cls.__name__ for cls in (*PARTS, *VALUES, *ENUMS)}
NUMBERED = frozenset((*PARTS, list, dict, Random))
SLOTS: dict[type, tuple[str, ...]] = {cls: tuple(vars(cls).get("__slots__", ())) for cls in PARTS}
