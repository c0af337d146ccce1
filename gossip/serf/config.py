"""Configuration of Serf's layer (Serf `config.go`). All durations are in seconds."""

from msgspec import Struct

from gossip.swim.config import SwimConfig


class SerfConfig(Struct, frozen=True, kw_only=True):
    """Serf's parameters, plus SWIM's in `swim`. The defaults match Serf's."""

    swim: SwimConfig = SwimConfig()
    broadcast_timeout: float = 5.0
    leave_propagate_delay: float = 1.0
    reap_interval: float = 15.0
    # Between re-sends of the leave intent to a member stuck in `leaving`.
    leave_recheck_interval: float = 15.0
    reconnect_interval: float = 30.0  # mean time between attempts to reach failed members
    rejoin_interval: float = 5.0  # maximum backoff between attempts to reach missing members
    reconnect_timeout: float = 86_400.0
    tombstone_timeout: float = 86_400.0
    lost_timeout: float = 604_800.0  # how long to keep trying a failed member after it was reaped
    recent_intent_timeout: float = 300.0
    flap_timeout: float = 60.0  # a failed member that returns within this time counts as a flap
    user_event_size_limit: int = 512
    query_size_limit: int = 1024
    query_response_size_limit: int = 1024
    buffered_times: int = 512  # Lamport times in each de-duplication buffer (events, queries)
    buffered_messages: int = 32_768  # messages in each de-duplication buffer
    buffered_bytes: int = 4 * 2**20  # total size of buffered events: 8,000 of the maximum size
    max_queue_depth: int = 4096  # limit for each of the three broadcast queues
    queue_depth_warning: int = 128  # a queue with at least this many broadcasts is reported
    queue_check_interval: float = 30.0  # time between checks of the queue depths
    disable_coordinates: bool = False  # if true, do not compute or send network coordinates
    # Without saved state, never deliver user events from before this run (see `gossip.serf.old_events`).
    skip_old_events: bool = False
    max_recent_intents: int = 4096  # intents buffered for members that are not known yet
