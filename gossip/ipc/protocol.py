"""The server and client sides of Serf's IPC protocol, without I/O.

A connection carries a sequence of msgpack objects with no framing. Each message is a header, optionally
followed by a body. The header does not say whether a body follows, so the reader must know that from the
command. The tables `REQUEST_BODIES`, `RESPONSE_BODIES` and `RECORDS` are the only source of this knowledge.
If either side writes one body too many or too few, the connection is permanently out of sync.

The client gives each request a sequence number, and the response repeats that number. The commands in
`RECORDS` also open a *subscription*: after its response, the agent keeps sending *records* with the same
sequence number.

The agent reads with a `RequestReader`, and writes with `encode_response` and `encode_record`. A client uses a
`ClientConversation`. On both sides, pass in received bytes, take messages until None is returned, and only
then pass in more bytes. See docs/protocol 0.3 and 6.1-6.4.
"""

from collections.abc import Mapping
from enum import StrEnum
from functools import lru_cache
from typing import Final, NamedTuple

import msgpack

from gossip.errors import RemoteProtocolError
from gossip.ipc.bodies import (
    Auth,
    ForceLeave,
    Handshake,
    JoinCount,
    JoinRequest,
    LogLine,
    MemberFilter,
    MemberList,
    MonitorLevel,
    Record,
    RequestBody,
    ResponseBody,
    Stats,
    StopRequest,
    StreamEvent,
    StreamFilter,
    TagChange,
)
from gossip.ipc.case_bodies import Explain, Explanation
from gossip.ipc.coordinate_bodies import FoundCoordinate, GetCoordinate
from gossip.ipc.doctor_bodies import Diagnosis, Notes
from gossip.ipc.fields import Fields, as_fields, number, text
from gossip.ipc.overview_bodies import Overview
from gossip.ipc.query_bodies import (
    KeyChange,
    KeyReport,
    QueryRecord,
    SendEvent,
    SendQuery,
    SendResponse,
)
from gossip.ipc.reload_bodies import ReloadResult
from gossip.wire.msgpack_compat import PACK_BUFFER_BYTES
from gossip.wire.object_reader import ObjectReader

IPC_VERSION = 1

MAX_REQUEST_BYTES = 64 * 1024
"""The maximum length of a request's header or body. A join with 2,000 addresses fits."""
MAX_REQUEST_ITEMS = 4096
"""The maximum number of items in one list or map of a request."""
MAX_REQUEST_LISTS = 64
"""The maximum number of lists and maps in a request's header or body. A query with filters has four."""
MAX_RESPONSE_BYTES = 16 * 1024 * 1024
"""The maximum length of a response's header or body. A list of 20,000 members with full tags fits."""
MAX_RESPONSE_ITEMS = 65_536
"""The maximum number of items in one list or map of a response."""
MAX_RESPONSE_LISTS = 2 * MAX_RESPONSE_ITEMS + 16
"""The maximum number of lists and maps in a response's header or body.

Each member needs two maps: one for itself and one for its tags.
"""
MAX_PENDING = 256
"""The maximum number of unanswered requests plus open subscriptions that a client may have."""

UNSUPPORTED_COMMAND = "Unsupported command"
UNSUPPORTED_VERSION = "Unsupported IPC version"
DUPLICATE_HANDSHAKE = "Handshake already performed"
HANDSHAKE_REQUIRED = "Handshake required"
AUTHENTICATION_REQUIRED = "Authentication required"
AUTH_REFUSED = "Invalid authentication token"
BROADCAST_TIMEOUT = "timeout waiting for update broadcast"
MONITOR_EXISTS = "Monitor already exists"
STREAM_EXISTS = "Stream with given sequence exists"
INVALID_FILTER = "Invalid event filter"
NO_SUCH_QUERY = "No pending queries matching ID"
INTERNAL_QUERY = "Queries cannot contain the '_serf_' prefix"
UNKNOWN_LOG_LEVEL = "Unknown log level: {level}"
LOG_LEVELS = ("TRACE", "DEBUG", "INFO", "WARN", "ERR")

BODILESS_ERRORS = frozenset((AUTHENTICATION_REQUIRED, HANDSHAKE_REQUIRED, UNSUPPORTED_COMMAND))
"""The errors that the agent detects before it dispatches a command. Their responses never have a body."""


class Command(StrEnum):
    """The IPC commands. Serf lacks ``explain``, ``doctor``, ``overview``, ``reload`` and ``notes``."""

    HANDSHAKE = "handshake"
    AUTH = "auth"
    MEMBERS = "members"
    MEMBERS_FILTERED = "members-filtered"
    JOIN = "join"
    LEAVE = "leave"
    FORCE_LEAVE = "force-leave"
    TAGS = "tags"
    STATS = "stats"
    STREAM = "stream"
    MONITOR = "monitor"
    STOP = "stop"
    EVENT = "event"
    QUERY = "query"
    RESPOND = "respond"
    INSTALL_KEY = "install-key"
    USE_KEY = "use-key"
    REMOVE_KEY = "remove-key"
    LIST_KEYS = "list-keys"
    EXPLAIN = "explain"
    GET_COORDINATE = "get-coordinate"
    DOCTOR = "doctor"
    OVERVIEW = "overview"
    RELOAD = "reload"
    NOTES = "notes"


REQUEST_BODIES: Final[Mapping[str, type[RequestBody]]] = {
    Command.HANDSHAKE: Handshake,
    Command.AUTH: Auth,
    Command.MEMBERS_FILTERED: MemberFilter,
    Command.JOIN: JoinRequest,
    Command.FORCE_LEAVE: ForceLeave,
    Command.TAGS: TagChange,
    Command.STREAM: StreamFilter,
    Command.MONITOR: MonitorLevel,
    Command.STOP: StopRequest,
    Command.EVENT: SendEvent,
    Command.QUERY: SendQuery,
    Command.RESPOND: SendResponse,
    Command.INSTALL_KEY: KeyChange,
    Command.USE_KEY: KeyChange,
    Command.REMOVE_KEY: KeyChange,
    Command.EXPLAIN: Explain,
    Command.GET_COORDINATE: GetCoordinate,
}
"""The commands that have a request body, and the class of that body."""

RESPONSE_BODIES: Final[Mapping[str, ResponseBody]] = {
    Command.MEMBERS: MemberList(()),
    Command.MEMBERS_FILTERED: MemberList(()),
    Command.JOIN: JoinCount(0),
    Command.STATS: Stats({}),
    Command.INSTALL_KEY: KeyReport(),
    Command.USE_KEY: KeyReport(),
    Command.REMOVE_KEY: KeyReport(),
    Command.LIST_KEYS: KeyReport(),
    Command.EXPLAIN: Explanation(),
    Command.GET_COORDINATE: FoundCoordinate(is_known=False),
    Command.DOCTOR: Diagnosis(),
    Command.OVERVIEW: Overview(),
    Command.RELOAD: ReloadResult(),
    Command.NOTES: Notes(),
}
"""The commands that have a response body, and the empty body that is sent along with an error."""

RECORDS: Final[Mapping[str, type[Record]]] = {
    Command.STREAM: StreamEvent,
    Command.MONITOR: LogLine,
    Command.QUERY: QueryRecord,
}
"""The commands that open a subscription, and the class of its records."""


class IpcRequest(NamedTuple):
    """A client's request.

    If `command` is unknown, the agent must respond with `UNSUPPORTED_COMMAND` and close the connection,
    because it cannot know whether a body follows.
    """

    command: str
    seq: int
    body: RequestBody | None


class IpcResponse(NamedTuple):
    """The agent's response to the request with the sequence number `seq`. `error` is "" on success."""

    command: str
    seq: int
    error: str
    body: ResponseBody | None


class Pushed(NamedTuple):
    """A record of the subscription that was opened by the request with the sequence number `seq`."""

    seq: int
    record: Record


class UnreadableBodyError(RemoteProtocolError):
    """The body of `request` exceeds a limit or is not msgpack. No later request can be read."""

    def __init__(self, request: IpcRequest, reason: RemoteProtocolError) -> None:
        super().__init__(f"cannot accept the {request.command} request: {reason}")
        self.request = request


class RequestReader:
    """The agent's side of a connection: parses received bytes into requests."""

    def __init__(self) -> None:
        self._messages = ObjectReader(
            max_bytes=MAX_REQUEST_BYTES, max_items=MAX_REQUEST_ITEMS, max_lists=MAX_REQUEST_LISTS
        )
        self._header: tuple[str, int] | None = None  # a header whose body has not arrived yet
        self._seq = 0  # as in Serf, a header without Seq reuses the previous sequence number

    def receive_data(self, data: bytes) -> None:
        """Buffer bytes from the client. Handle all requests from `next_request` before passing in more.

        Raises:
            RemoteProtocolError: a request is too long. Close the connection without a response.
        """
        self._messages.receive_data(data)

    def next_request(self) -> IpcRequest | None:
        """Return the next request with its body, or None if more data is needed.

        Raises:
            UnreadableBodyError: respond with this error, and then close the connection.
            RemoteProtocolError: the bytes are not a valid request. Close the connection without a response.
        """
        if self._header is None:
            fields = _next_fields(self._messages)
            if fields is None:
                return None
            if fields.get("Seq") is not None:
                self._seq = number(fields, "Seq")
            self._header = text(fields, "Command"), self._seq
        command, seq = self._header
        kind = REQUEST_BODIES.get(command)
        body = None
        if kind is not None:
            try:
                message = self._messages.next_object()
            except RemoteProtocolError as error:
                raise UnreadableBodyError(IpcRequest(command, seq, None), error) from None
            if message is None:
                return None
            body = kind.from_fields(as_fields(message[0]))
        self._header = None
        return IpcRequest(command, seq, body)


def encode_response(request: IpcRequest, *, error: str = "", body: ResponseBody | None = None) -> bytes:
    """Encode the response to `request`: the header, followed by the body if the command has one.

    With an `error`, `body` can be omitted. An empty body is then sent if the client expects a body.
    """
    header = _encode({"Error": error, "Seq": request.seq})
    empty = RESPONSE_BODIES.get(request.command)
    if empty is None or error in BODILESS_ERRORS:
        assert body is None, f"{request.command} has no response body"
        return header
    assert body is not None or error, f"{request.command} needs a response body"
    return header + _encode((body or empty).to_fields())


def encode_record(seq: int, record: Record) -> bytes:
    """Encode `record` for the subscription `seq`. Do not interleave the result with other writes."""
    return _record_header(seq) + _encode(record.to_fields())


@lru_cache(maxsize=MAX_PENDING)
def _record_header(seq: int) -> bytes:
    return _encode({"Error": "", "Seq": seq})


class ClientConversation:
    """The client's side of a connection: numbers the requests, and matches responses to them."""

    def __init__(self) -> None:
        self._messages = ObjectReader(
            max_bytes=MAX_RESPONSE_BYTES, max_items=MAX_RESPONSE_ITEMS, max_lists=MAX_RESPONSE_LISTS
        )
        self._last_seq = 0
        self._pending: dict[int, str] = {}  # the commands of unanswered requests, by sequence number
        self._subscriptions: dict[int, str] = {}  # the commands of open subscriptions, by sequence number
        self._header: tuple[int, str] | None = None  # a header whose body has not arrived yet

    def send(self, command: Command, body: RequestBody | None = None) -> tuple[int, bytes]:
        """Register a new request. Return its sequence number and the bytes to write."""
        assert type(body) is REQUEST_BODIES.get(command, type(None)), f"wrong body for {command}"
        assert len(self._pending) + len(self._subscriptions) < MAX_PENDING, "too many open requests"
        self._last_seq += 1
        self._pending[self._last_seq] = command
        header = _encode({"Command": str(command), "Seq": self._last_seq})
        return self._last_seq, header if body is None else header + _encode(body.to_fields())

    def receive_data(self, data: bytes) -> None:
        """Buffer bytes from the agent. Take all events from `next_event` before passing in more.

        Raises:
            RemoteProtocolError: a message is too long.
        """
        self._messages.receive_data(data)

    def next_event(self) -> IpcResponse | Pushed | None:
        """Return the next response or record, or None if more data is needed.

        Raises:
            RemoteProtocolError: the bytes are not valid IPC, or they respond to a request that was never
                sent.
        """
        if self._header is None:
            fields = _next_fields(self._messages)
            if fields is None:
                return None
            if "Seq" not in fields or "Error" not in fields:
                raise RemoteProtocolError("response header lacks the Error or Seq field")
            self._header = number(fields, "Seq"), text(fields, "Error")
        seq, error = self._header
        event: IpcResponse | Pushed | None
        if seq in self._pending:
            event = self._next_response(seq, error)
        elif seq in self._subscriptions:
            event = self._next_record(seq)
        else:
            raise RemoteProtocolError(f"response to request {seq}, which was never sent")
        if event is not None:
            self._header = None
        return event

    def _next_response(self, seq: int, error: str) -> IpcResponse | None:
        command = self._pending[seq]
        empty = RESPONSE_BODIES.get(command)
        body = None
        if empty is not None and error not in BODILESS_ERRORS:
            fields = _next_fields(self._messages)
            if fields is None:
                return None
            body = type(empty).from_fields(fields)
        del self._pending[seq]
        if command in RECORDS and not error:
            self._subscriptions[seq] = command
        return IpcResponse(command, seq, error, body)

    def _next_record(self, seq: int) -> Pushed | None:
        fields = _next_fields(self._messages)
        if fields is None:
            return None
        record = RECORDS[self._subscriptions[seq]].from_fields(fields)
        if isinstance(record, QueryRecord) and record.type == "done":
            del self._subscriptions[seq]
        return Pushed(seq, record)


def _next_fields(messages: ObjectReader) -> Fields | None:
    message = messages.next_object()
    return None if message is None else as_fields(message[0])


def _encode(fields: Fields) -> bytes:
    packer = msgpack.Packer(use_bin_type=True, unicode_errors="surrogateescape", buf_size=PACK_BUFFER_BYTES)
    encoded: bytes = packer.pack(fields)
    return encoded
