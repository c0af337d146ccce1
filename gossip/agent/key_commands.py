"""Runs a key command on all live members (Serf `keymanager.go`; docs/protocol 5.7).

A rotation takes three commands: install the new key, use it, and remove the old key. The last two can lock a
member out. Unlike Serf, they therefore list the members' keys first, and change nothing unless every member
can follow. `gossip.agent.keys` responds to the queries.
"""

import base64
from collections import Counter
from collections.abc import Mapping

from gossip.agent.keys import INSTALL, LIST, QUERY_NAME, REMOVE
from gossip.agent.queries import QueryRouter
from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.ipc.query_bodies import KeyReport
from gossip.serf.effects import QueryAcked, QueryAnswered
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.serf.queries import QueryRequest
from gossip.text.shell import command_line
from gossip.wire.query_codec import KeyResponse, decode_key_response, encode_key_request

NO_RESPONSE = "did not respond: repeat the command"
LACKS_KEY = "does not have this key: run 'gossip keys --install' again"
TOO_MANY_KEYS = "has too many keys to list: remove the unused keys"
USES_KEY = "still encrypts with this key: run 'gossip keys --use' with the new key"

_Responses = Mapping[str, KeyResponse | None]
"""The response of each live member, or None if it did not respond."""


async def run_key_command(
    node: SerfNode, queries: QueryRouter, operation: str, key: bytes
) -> tuple[KeyReport, str]:
    """Install, use, remove or list keys on all live members. Return the report, and an error text or ""."""
    try:
        if operation not in (INSTALL, LIST):
            listed = await _ask(node, queries, LIST, b"")
            failed = [member.name for member in node.members() if member.status is MemberStatus.FAILED]
            if blockers := _blockers(operation, base64.b64encode(key).decode(), listed, failed):
                nodes, responded = len(listed), sum(each is not None for each in listed.values())
                report = KeyReport(blockers, num_nodes=nodes, num_err=len(blockers), num_resp=responded)
                return report, "nothing was changed, because a member could be locked out"
        return _outcome(operation, await _ask(node, queries, operation, key))
    except LocalProtocolError as error:
        return KeyReport(num_nodes=node.count_alive()), str(error)


def _blockers(operation: str, key: str, listed: _Responses, failed: list[str]) -> dict[str, str]:
    """Return the members that using or removing the base64 `key` could lock out, each with the remedy."""
    blockers = {name: text for name, each in listed.items() if (text := _blocker(operation, key, each))}
    if len(blockers) == len(listed) and all(map(_is_complete, listed.values())):
        return {}  # every member will reject the change itself, with the error that Serf's clients expect
    for name in failed:
        force_leave = command_line("gossip", "force-leave", name)
        blockers[name] = f"has failed: wait until it is back, or run: {force_leave}"
    return blockers


def _blocker(operation: str, key: str, listed: KeyResponse | None) -> str:
    """Return why the member with the `listed` keys cannot follow the change, or ""."""
    if listed is None:
        return NO_RESPONSE
    if not listed.keys:
        return listed.message or LACKS_KEY
    if operation == REMOVE:
        return USES_KEY if listed.keys[0] == key else ""
    if key in listed.keys:
        return ""
    return LACKS_KEY if _is_complete(listed) else TOO_MANY_KEYS


def _is_complete(listed: KeyResponse | None) -> bool:
    """Return whether `listed` has all keys of a member. A successful list has a message only if truncated."""
    return listed is not None and not (listed.result and listed.message)


async def _ask(node: SerfNode, queries: QueryRouter, operation: str, key: bytes) -> _Responses:
    """Send a key query, and wait until every live member has responded or the query has finished."""
    gone = (MemberStatus.FAILED, MemberStatus.LEFT)
    awaited = {member.name for member in node.members() if member.status not in gone}
    responses: dict[str, KeyResponse | None] = dict.fromkeys(awaited)

    def take(reply: QueryAcked | QueryAnswered) -> bool:
        if isinstance(reply, QueryAnswered):
            responses[reply.origin] = _decode(reply.payload)
            awaited.discard(reply.origin)
        return not awaited

    request = QueryRequest(name=QUERY_NAME.format(operation=operation), payload=encode_key_request(key))
    await queries.ask_until(request, take, sorted(awaited - {node.name}))
    return responses


def _decode(payload: bytes) -> KeyResponse:
    try:
        return decode_key_response(payload)
    except RemoteProtocolError as error:
        return KeyResponse(result=False, message=f"failed to decode key query response: {error}")


def _outcome(operation: str, responses: _Responses) -> tuple[KeyReport, str]:
    """Return the report on `responses`, and Serf's error text or ""."""
    received = [response for response in responses.values() if response is not None]
    messages = {name: NO_RESPONSE if each is None else each.message for name, each in responses.items()}
    nodes, failures = len(responses), sum(not response.result for response in received)
    report = KeyReport(
        messages={name: message for name, message in messages.items() if message},
        keys=Counter(key for response in received for key in response.keys) if operation == LIST else None,
        num_nodes=nodes,
        num_err=failures,
        num_resp=len(received),
    )
    if failures:
        return report, f"{failures}/{nodes} nodes reported failure"
    return report, "" if len(received) == nodes else f"{len(received)}/{nodes} nodes reported success"
